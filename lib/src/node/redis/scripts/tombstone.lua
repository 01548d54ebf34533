-- Leaves the tombstone of a release (see protocol/healing/rebuild/tombstone.rs). The script that includes this sets `tokens`, `key`,
-- `holder`, `number`, `acquired_at`, and `life` in milliseconds.
-- The key of the highest tokens shows the prefix of the node's keys.
local time, prefix = call('TIME'), sub(tokens, 1, -#'everlock~tokens' - 1)
local ahead = (number - time[1] * 1000000 - time[2]) / 1000
-- A sequence number beyond the lead of tokens is from a wrong clock. The owner's next lock may get a lower one.
if ahead <= TOKEN_LEAD or ahead <= (string.match(call('GET', prefix .. 'everlock~marker') or '', '^[345] %d+ (%d+)') or 0) + 0 then
  local name = sub(key, #prefix + 1)
  local tombstone = prefix .. 'TOMBSTONE_KEY' .. redis.sha1hex(#name .. ' ' .. name .. holder)
  local present = call('GET', tombstone)
  local head = present and sub(present, NUMBER_FIELD) > number and present or number .. '+' .. acquired_at .. ' '
  redis.pcall('SET', tombstone, head, 'PX', present and math.max(life, call('PTTL', tombstone)) or life)
end
