-- Removes a request from a lock's queue.
-- KEYS[1]  the lock   KEYS[2]  the queue   KEYS[3]  the expiry of each ticket
-- ARGV[1]  the request   ARGV[2]  its ticket   ARGV[3]  the channel for releases
-- Replies  1 (it was the first waiter of a free or shared lock, so the next one is woken) | 0

local value = redis.pcall('GET', KEYS[1])
local wakes = (not value or value == 'SHARED_VALUE') and redis.call('ZRANK', KEYS[2], ARGV[1]) == 0
redis.call('ZREM', KEYS[2], ARGV[1])
redis.call('ZREM', KEYS[3], ARGV[1])
if not wakes then return 0 end
redis.pcall('PUBLISH', ARGV[3], ARGV[2])
return 1
