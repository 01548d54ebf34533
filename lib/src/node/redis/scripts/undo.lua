-- Undoes one round of an attempt to acquire a lock.
-- KEYS[1]  the lock
-- ARGV[1]  the value that the round gave it   ARGV[2]  the channel for releases, if the undo is published
-- Replies  1 (deleted) | 0

if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('DEL', KEYS[1])
-- Without the permission to publish, only the wake-up is lost.
if ARGV[2] then redis.pcall('PUBLISH', ARGV[2], string.sub(ARGV[1], NUMBER_FIELD)) end
return 1
