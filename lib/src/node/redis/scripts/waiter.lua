-- Sets, removes or counts the reservations of waiters. A reservation keeps later requests from permits above
-- its limit.
-- KEYS[1]  the lock   KEYS[2]  the reservations by their expiry in milliseconds
-- ARGV[1]  set, remove or count   ARGV[2]  the reservation: its priority, its limit and its request
-- Replies  marks, and to count, the number of those with a limit of zero | left and whether other waiters are woken

local call = redis.call
if ARGV[1] == 'remove' then
  call('ZREM', KEYS[2], ARGV[2])
  local value = redis.pcall('GET', KEYS[1])
  if value and value ~= 'SHARED_VALUE' then return {'left', 0} end
  redis.pcall('PUBLISH', 'CHANNEL' .. KEYS[1], string.match(ARGV[2], '^%d+'))
  return {'left', 1}
end

local clock = call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
if ARGV[1] == 'set' then
  call('ZADD', KEYS[2], now + TICKET_LIFE, ARGV[2])
  call('PEXPIRE', KEYS[2], TICKET_LIFE)
  local expired = call('ZCOUNT', KEYS[2], '-inf', now - 1)
  if expired > 0 then call('ZREMRANGEBYRANK', KEYS[2], 0, expired - 1) end
  -- Each waiter sends this every second, so it must not read the others.
  return {'marks', 0}
end
local writers = 0
for _, reservation in ipairs(call('ZRANGEBYSCORE', KEYS[2], now, '+inf')) do
  if string.find(reservation, '^%d+ 0 ') then writers = writers + 1 end
end
return {'marks', writers}
