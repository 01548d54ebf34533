-- Takes the minimum hold from a revoked lock.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock
-- ARGV[1]  the owner   ARGV[2]  the longest time that any holder may rely on a lock, in milliseconds
-- Replies  1 (the owner's lock lasts no longer than that) | 0 (it is not revoked here)

local value = redis.call('GET', KEYS[1])
local lock = value and entry(value)
if not lock or lock.owner ~= ARGV[1] then return 1 end
if not is_revoked(KEYS[2], KEYS[1], lock.owner, lock.since) then return 0 end
if redis.call('PTTL', KEYS[1]) > tonumber(ARGV[2]) then redis.call('PEXPIRE', KEYS[1], ARGV[2]) end
return 1
