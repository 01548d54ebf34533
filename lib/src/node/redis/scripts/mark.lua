-- Replaces the marker, unless another client has changed it since it was read, or the latest time has passed.
-- KEYS[1]  the marker   KEYS[2]  the highest token of each lock   KEYS[3]  a key that may be deleted
-- ARGV[1]  the marker as it was read, or empty   ARGV[2]  the new one
-- ARGV[3]  the latest time at which it may be written, in microseconds
-- Replies  the marker as it is now, and the time

local clock = redis.call('TIME')
local now = clock[1] * 1000000 + clock[2]
local marker = redis.call('GET', KEYS[1]) or ''
if marker == ARGV[1] and now <= tonumber(ARGV[3]) then
  -- A full server only lets scripts write that have written before. This one must, or the node would soon
  -- not vote.
  redis.call('DEL', KEYS[3])
  redis.call('SET', KEYS[1], ARGV[2])
  -- With a long member, Redis keeps the set as a skip list. With a hundred locks, that takes a quarter of
  -- the time.
  redis.pcall('ZADD', KEYS[2], '+inf', string.rep('~', 65))
  marker = ARGV[2]
end
return {marker, clock}
