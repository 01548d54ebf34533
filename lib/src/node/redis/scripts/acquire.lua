-- Acquires a lock that is contended or held by its owner already, or joins its queue.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock   KEYS[3]  the marker
-- KEYS[4]  the queue: requests by their tickets   KEYS[5]  the expiry of each ticket, in microseconds
-- ARGV[1]  the value that the lock would get (see core/stored/entry.rs)   ARGV[2]  the lease in milliseconds, or
--          0 to wait only   ARGV[3]  the token   ARGV[4]  1 to adopt the value of another request of the owner
-- ARGV[5]  the request that waits, if it does   ARGV[6]  its ticket   ARGV[7]  1 if the ticket is new
-- Replies  granted | unfenced floor | newer number | held ttl value | not-a-lock | queued position length |
--          queue-full length; and last, whether a new ticket is higher than all before it

--include tickets.lua
local call = redis.call
local waiter = ARGV[5]
local ahead, length, accepted = 0, 0, 0

local clock = call('TIME')
local now = clock[1] * 1000000 + clock[2]

if waiter then
  ahead, length, accepted = join(KEYS[2], KEYS[3], KEYS[4], KEYS[5], now, waiter, ARGV[6], ARGV[7])
  if not ahead then return {'queue-full', length, 0} end
  if ARGV[2] == '0' then return {'queued', ahead, length or call('ZCARD', KEYS[4]), accepted} end
end

-- Lua creates these functions in each call, and a request that only waits needs none.
--include entry.lua
--include revoked.lua
--include cutoff.lua
--include request.lua
local stored = redis.pcall('GET', KEYS[1])
if type(stored) == 'table' then return {'not-a-lock', accepted} end
local value, lease = ARGV[1], ARGV[2]
local present = stored and owner_in(stored) == owner_in(value) and entry(stored)
local is_own, asked = present, present and entry(value)
if is_own and is_revoked(KEYS[2], KEYS[1], present.owner, present.acquired_at) then
  return {'held', call('PTTL', KEYS[1]), REFUSAL, accepted}
end
-- An earlier round of this request has the lock, and is being undone. It does not let the request overtake
-- the waiters ahead of it.
local repeated, is_pinned = is_own and is_of_request(present, asked), false
if is_own and not (repeated and ahead > 0) then
  if not repeated or present.number > asked.number then
    if ARGV[4] ~= '1' then return {'newer', present.number, accepted} end
    -- The lock now belongs to both requests, and no undo may delete it.
    value, is_pinned = pinned_at(present, asked.number), true
  end
  lease = math.max(lease, call('PTTL', KEYS[1]))
elseif ahead > 0 then
  return {'queued', ahead, length, accepted}
elseif stored then
  return {'held', call('PTTL', KEYS[1]), stored, accepted}
end

local fenced, floor = raise(KEYS[2], KEYS[3], now, KEYS[1], ARGV[3])
-- A vote without a token does not count. If the lock was released meanwhile, an undo must still delete it.
if fenced == 1 or not is_pinned then call('SET', KEYS[1], value, 'PX', lease) end
-- The highest token is not below the cutoff. So only a token above its round's sequence number can pass that.
local number = number_in(ARGV[1])
if fenced == 1 and ARGV[3] + 0 > number + 0 then
  -- The key does not show its token, so a grant with a lower one must not take it for overtaken.
  call('ZADD', KEYS[2], 'GT', ARGV[3], 'TOKEN_AHEAD' .. KEYS[1])
  if is_cut_off(KEYS[2], KEYS[1], number) then fenced, floor = 0, ARGV[3] + 0 end
end
if fenced == 1 then return {'granted', accepted} end
return {'unfenced', floor, accepted}
