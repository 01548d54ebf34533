-- Deletes old tokens: those that are too far below the marker's highest time to count.
-- KEYS[1]  the marker   KEYS[2]  the highest token of each lock
-- ARGV[1]  how long tokens are kept, in microseconds   ARGV[2]  the most tokens that one call deletes
-- Replies  the number of old tokens that are left

local highest = string.match(redis.call('GET', KEYS[1]) or '', '^[345] (%d+)')
if not highest then return 0 end
local oldest = string.format('%.0f', highest - ARGV[1])
local names = redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', oldest, 'LIMIT', 0, ARGV[2])
if #names == 0 then return 0 end
-- A full server only lets scripts write that have written before.
redis.call('ZREMRANGEBYRANK', KEYS[2], 0, #names - 1)
-- A rebuild finds locks by their names in this set, so held ones stay. So do those that the user may not read.
local keys = {}
for _, name in ipairs(names) do
  if string.find(name, 'RECORD', 1, true) ~= 1 then keys[#keys + 1] = name end
end
if keys[1] and redis.pcall('EXISTS', unpack(keys)) ~= 0 then
  local later = string.format('%.0f', highest - ARGV[1] / 2)
  for _, name in ipairs(keys) do
    if redis.pcall('EXISTS', name) ~= 0 then redis.call('ZADD', KEYS[2], later, name) end
  end
end
return redis.call('ZCOUNT', KEYS[2], '-inf', oldest)
