-- Writes or deletes locks during a rebuild, unless the node votes or another client has taken over.
-- KEYS[1]  the marker   KEYS[2]  the highest token of each lock   KEYS[3…]  the locks
-- ARGV[1]  the id of the claim   ARGV[2…]  for each lock, its value and its lease in milliseconds, 0 to delete it
-- Replies  1 (done) | 0

--include entry.lua
local clock = redis.call('TIME')
local votes_from, claim = string.match(redis.call('GET', KEYS[1]) or '', '^[345] %d+ %d+ %d+ (%d+) (%d+)')
if claim ~= ARGV[1] or clock[1] * 1000000 + clock[2] >= tonumber(votes_from) then return 0 end
for i = 3, #KEYS do
  local key, value, lease = KEYS[i], ARGV[2 * i - 4], ARGV[2 * i - 3]
  local present = redis.pcall('GET', key)
  -- Other data of the application stays. It blocks the lock, too.
  if not present or type(present) == 'string' and redis.call('PTTL', key) >= 0 then
    if lease ~= '0' then
      redis.call('ZADD', KEYS[2], 'GT', 1, key)
      redis.call('SET', key, value, 'PX', lease)
    elseif present and entry(present) then
      redis.call('DEL', key)
    end
  end
end
return 1
