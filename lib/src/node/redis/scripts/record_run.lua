-- Stores the record of a job's last run, unless the node has a later one (see protocol/locks/job.rs).
-- KEYS[1]  the record   KEYS[2]  the highest token of each lock   KEYS[3]  the marker
-- ARGV[1]  the record's value, which begins with its version   ARGV[2]  its life in milliseconds
-- Replies  1 (stored) | 0 (the node is not in use) | -1 (it has this version, or a later one)

if not string.find(redis.call('GET', KEYS[3]) or '', '^[345] ') then return 0 end
local present = redis.call('GET', KEYS[1])
if present and string.sub(present, NUMBER_FIELD) >= string.sub(ARGV[1], NUMBER_FIELD) then return -1 end
-- A rebuild and a move find keys by their names in this set.
redis.call('ZADD', KEYS[2], 'GT', 1, KEYS[1])
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1
