-- Adds fields to the usage record of a licence, where each has the value 1. Returns all fields and values.
-- KEYS: the record. ARGV: the fields.
for at = 1, #ARGV do
  if not redis.call('HGET', KEYS[1], ARGV[at]) then redis.call('HSET', KEYS[1], ARGV[at], 1) end
end
return redis.call('HGETALL', KEYS[1])
