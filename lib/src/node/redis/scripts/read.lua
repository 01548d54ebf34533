-- Reads locks, for a rebuild. It stops after shared locks with many entries, which the client reads next.
-- KEYS  the locks   ARGV[1]  the prefix of the node's keys   ARGV[2]  about how many members their indexes may have
-- Replies  for each of the first locks, its value and the rest of its lease in milliseconds; that is 0 if it is not held

--include companion.lua
local locks, room = {}, ARGV[2] + 0
for i, key in ipairs(KEYS) do
  local left = redis.call('PTTL', key)
  local value = left >= 0 and redis.pcall('GET', key)
  if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE') then return value end
  -- PTTL rounds down.
  locks[i] = type(value) == 'string' and {value, left + 1} or {'', 0}
  if value == 'SHARED_VALUE' then room = room - redis.call('ZCARD', companion(key, '~slots')) end
  if room <= 0 then break end
end
return locks
