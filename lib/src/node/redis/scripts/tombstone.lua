-- Leaves the tombstone of a held lock that was just released, if it was ever extended or is a finished job (see
-- core/rebuild/tombstone.rs). The script that includes this sets `tokens`, `key`, `holder` and `deleted`, and `minimum`
-- to the milliseconds that were left of a finished job's minimum hold.
if minimum or sub(deleted, 1, 16) > sub(deleted, 18, 33) then
  -- The key of the highest tokens shows the prefix of the node's keys.
  local prefix = sub(tokens, 1, -#'everlock~tokens' - 1)
  local name = sub(key, #prefix + 1)
  local hash = redis.sha1hex(#name .. ' ' .. name .. holder)
  redis.pcall('SET', prefix .. 'TOMBSTONE_KEY' .. hash, sub(deleted, 1, 34), 'PX', math.max(minimum or 0, TOMBSTONE_LIFE))
end
