-- Adds members to a key that dump.lua has read on other nodes, and raises its counts.
-- KEYS: the key. ARGV: its kind, the time until it expires there, then members and values.
for at = 3, #ARGV, 2 do
  if ARGV[1] == 'usage' then
    if tonumber(ARGV[at + 1]) > tonumber(redis.call('HGET', KEYS[1], ARGV[at]) or '-1') then
      redis.call('HSET', KEYS[1], ARGV[at], ARGV[at + 1])
    end
  elseif ARGV[1] == 'unreported' then
    redis.call('SADD', KEYS[1], ARGV[at])
  elseif not redis.call('ZSCORE', KEYS[1], ARGV[at]) then
    -- As in add.lua, the score is the order.
    redis.call('ZADD', KEYS[1], redis.call('ZCARD', KEYS[1]), ARGV[at])
  end
end
if tonumber(ARGV[2]) > math.max(redis.call('PTTL', KEYS[1]), 0) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 1
