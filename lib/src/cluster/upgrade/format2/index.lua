-- Adds the names of the next held locks to the set of tokens, which format 2 may lack.
-- KEYS[1]  the highest token of each lock
-- ARGV[1]  the cursor, 0 at first   ARGV[2]  about how many keys to look at   ARGV[3]  the prefix of the node's keys
-- Replies  the next cursor, 0 at the end, and the number of the locks

--include entry.lua
-- A full server only lets scripts write that have written before. No lock has an empty name.
redis.call('ZREM', KEYS[1], '')
local page = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2], 'TYPE', 'string')
local held = 0
for _, key in ipairs(page[2]) do
  -- The user may not read the keys of other applications.
  local left = string.sub(key, 1, #ARGV[3]) == ARGV[3] and redis.pcall('PTTL', key)
  local value = type(left) == 'number' and left >= 0 and redis.call('GET', key)
  -- A tombstone has no owner.
  if value and owner_in(value) ~= '' and entry(value) then
    redis.call('ZADD', KEYS[1], 'GT', 1, key)
    held = held + 1
  end
end
return {page[1], held}
