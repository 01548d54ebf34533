-- Adds members to a set. The scores are their order. Members are never removed, so indexes stay valid.
-- A mark that begins with the server's history says that the set has been complete since then.
-- KEYS: the set, its mark. ARGV: the server's history and a new mark, or two empty strings; members.
-- After a move has retired the node, a deletion would not reach the new nodes.
local stage = string.match(tostring(redis.pcall('GET', KEYS[#KEYS])), '^%a+')
if stage == 'retired' or stage == 'moved' then return redis.error_reply('ERR a move has retired the node') end
for at = 3, #ARGV do
  if not redis.call('ZSCORE', KEYS[1], ARGV[at]) then
    redis.call('ZADD', KEYS[1], redis.call('ZCARD', KEYS[1]), ARGV[at])
  end
end
if ARGV[1] ~= '' then
  local mark = redis.call('GET', KEYS[2]) or ''
  if string.sub(mark, 1, #ARGV[1]) ~= ARGV[1] then
    redis.call('SET', KEYS[2], ARGV[2])
  end
end
return 1
