-- Finds the locks that this node does not have, for a list.
-- KEYS  the locks
-- Replies  their names

local lacking = {}
-- Nearly all locks are on all nodes.
if redis.call('EXISTS', unpack(KEYS)) == #KEYS then return lacking end
for _, key in ipairs(KEYS) do
  if redis.call('EXISTS', key) == 0 then lacking[#lacking + 1] = key end
end
return lacking
