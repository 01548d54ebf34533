-- Returns the mark of a set, and members from an index on, in the order in which they were added.
-- Two keys with an expiry show that proxies read the set, and that they require API keys.
-- KEYS: the set, its mark, the readers' key, the sign for direct clients. ARGV: the index, the most members, the expiry
-- of the last two keys in milliseconds.
for key = 3, 4 do
  if redis.call('PTTL', KEYS[key]) < ARGV[3] / 2 then
    -- A server that refuses writes can still be read.
    redis.pcall('SET', KEYS[key], '1', 'PX', ARGV[3])
  end
end
return {redis.call('GET', KEYS[2]) or '', redis.call('ZRANGE', KEYS[1], ARGV[1], ARGV[1] + ARGV[2] - 1)}
