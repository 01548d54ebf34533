-- Sets `is_paused` if a single node waits after a loss of data. Each release then leaves a tombstone, since a reclaim of
-- its lock may be under way (reclaim.lua). The script that includes this sets `marker` to the marker's key, or to nil
-- if the client knows that the node does not wait.
local is_paused = false
if marker then
  local votes_from, time = string.match(call('GET', marker) or '', '^[45] %d+ %d+ %d+ (%d+)'), call('TIME')
  is_paused = votes_from and time[1] * 1000000 + time[2] < votes_from + 0
end
