-- Reads locks, for a rebuild.
-- KEYS  the locks
-- Replies  for each, its value and the rest of its lease in milliseconds; that is 0 if it is not held

local locks = {}
for i, key in ipairs(KEYS) do
  local left = redis.call('PTTL', key)
  local value = left >= 0 and redis.pcall('GET', key)
  if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE') then return value end
  -- PTTL rounds down.
  locks[i] = type(value) == 'string' and {value, left + 1} or {'', 0}
end
return locks
