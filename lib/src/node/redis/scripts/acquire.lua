-- Acquires a lock that is contended or held by its owner already, or joins its queue.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock   KEYS[3]  the marker
-- KEYS[4]  see unconverted.lua   KEYS[5]  the queue: requests by their tickets   KEYS[6]  the expiry of each ticket, in microseconds
-- ARGV[1]  the value that the lock would get (see protocol/stored.rs)   ARGV[2]  the lease in milliseconds, or
--          0 to wait only   ARGV[3]  the token   ARGV[4]  1 to adopt the value of another request of the owner
-- ARGV[5]  the request that waits, if it does   ARGV[6]  its ticket   ARGV[7]  1 if the ticket is new
-- Replies  granted | unfenced floor | newer number | held ttl value | not-a-lock | queue-full length |
--          queued position length, with the key's value unless the request only waits;
--          and last, for a new ticket: 1 if it is higher than all before it, or else the highest
--
-- A request's first round usually sends SET NX and ZADD instead. This script also sees who has the key:
--
--   the key has                                the script
--   nothing                                    stores the value, unless waiters are ahead (queued) or holders lack entries (held)
--   another owner                              refuses: held, or queued if waiters are ahead
--   an earlier round of this request           replaces the value, unless waiters are ahead (queued)
--   any other value of this owner              replies newer; or, if told to adopt with the highest token, pins it
--   a revoked value of this owner              refuses: held
--
-- The reply is granted only if the token is also the highest so far, and otherwise unfenced. The client checks whether
-- the node votes. node/memory/state.rs has the same rules. The examples have the nodes N1 to N3, and the owners A to C.

--include tickets.lua
local call = redis.call
local waiter = ARGV[5]
local ahead, length, accepted = 0, 0, 0

local clock = call('TIME')
local now = clock[1] * 1000000 + clock[2]

if waiter then
  ahead, length, accepted = join(KEYS[2], KEYS[3], KEYS[5], KEYS[6], now, waiter, ARGV[6], ARGV[7])
  if not ahead then return {'queue-full', length, 0} end
  if ARGV[2] == '0' then return {'queued', ahead, length or call('ZCARD', KEYS[5]), accepted} end
end

-- Lua creates these functions in each call, and a request that only waits needs none.
--include entry.lua
--include revoked.lua
--include request.lua
--include unconverted.lua
local stored = redis.pcall('GET', KEYS[1])
if type(stored) == 'table' then return {'not-a-lock', accepted} end
local value, lease = ARGV[1], ARGV[2]
local present = stored and owner_in(stored) == owner_in(value) and entry(stored)
local is_own, asked = present, present and entry(value)
-- A repeated acquire lengthens the lease, so a revoked holder could use it to keep the lock.
if is_own and is_revoked(KEYS[2], KEYS[1], present.owner, present.acquired_at) then
  return {'held', call('PTTL', KEYS[1]), REFUSAL, accepted}
end
-- An owner that may hold the lock passes the queue. But if the value is from an earlier round of this very request, that
-- round has failed and its undo is under way. Such a value must not let A pass B, who has an earlier ticket.
local is_same_request, is_pinned = is_own and is_of_request(present, asked), false
if is_own and not (is_same_request and ahead > 0) then
  if not is_same_request or present.number > asked.number then
    -- No undo reverses an adoption, so the client asks for one only after it has seen that it can win. Suppose that A's
    -- release with the sequence number 100 is late on N1, B has N2 and N3, and A asks again with 120. If N1 pinned the
    -- value at 120, A would still fail, and neither the release nor the undo would free N1.
    if ARGV[4] ~= '1' then return {'newer', present.number, accepted} end
    -- A's first request has taken N1 and N2, and its proxy stalls. A repeats the request through another proxy. Either
    -- request may succeed while the other gives up and sends its undo. If the value had the round id of that one, the
    -- undo would free N1 and N2, and B could hold the lock beside A. A pinned value matches no undo.
    value, is_pinned = pinned_at(present, asked.number), true
  end
  -- The owner may rely on the longer lease of its other request.
  lease = math.max(lease, call('PTTL', KEYS[1]))
elseif ahead > 0 then
  return {'queued', ahead, length, stored or '', accepted}
elseif stored then
  return {'held', call('PTTL', KEYS[1]), stored, accepted}
else
  local sign = redis.pcall('GET', KEYS[4])
  if is_unconverted(sign) then return {'held', call('PTTL', KEYS[4]), sign, accepted} end
end

local fenced, floor = raise(KEYS[2], KEYS[3], now, KEYS[1], ARGV[3])
-- With a token that is too low, an unpinned value is stored all the same, as by SET NX: the client undoes it. But nothing
-- is pinned. Suppose that three commands of A reach N1 in this order:
--   1. The release, with the sequence number 130. It finds no key, and raises the highest token to 130.
--   2. The late first acquire, with 100. It stores its value.
--   3. The late repetition, with 120, which adopts.
-- Only the undo of step 2 can still delete the value. If step 3 pinned it, N1 would keep a released lock for its lease.
if fenced == 1 or not is_pinned then call('SET', KEYS[1], value, 'PX', lease) end
-- No token is above its round's sequence number, and a cutoff raises the highest token. So `raise` has refused a round that
-- is cut off.
if fenced == 1 then return {'granted', accepted} end
return {'unfenced', floor, accepted}
