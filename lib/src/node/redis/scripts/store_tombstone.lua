-- Stores the tombstone for a release that another node has missed (see protocol/healing/rebuild/tombstone.rs).
-- KEYS[1]  the tombstone
-- ARGV[1]  its value, which begins with the release's sequence number   ARGV[2]  its least life in milliseconds
-- Replies  1 (stored) | 0 (the number is too far ahead)

--include entry.lua
local clock, number = redis.call('TIME'), number_in(ARGV[1])
-- Such a sequence number is from a wrong clock. The owner's next lock may get a lower one.
if tonumber(number) > clock[1] * 1000000 + clock[2] + TOKEN_LEAD * 1000 then return 0 end
local present = redis.call('GET', KEYS[1])
local value = present and number_in(present) > number and present or ARGV[1]
redis.call('SET', KEYS[1], value, 'PX', math.max(ARGV[2], redis.call('PTTL', KEYS[1])))
return 1
