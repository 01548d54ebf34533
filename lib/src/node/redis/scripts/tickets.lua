-- Functions for tokens and tickets. `tokens` and `marker` are keys, and `now` is the time in microseconds.

-- Records a token or a ticket. Returns 1 if it is higher than all before it, or else 0 and the highest one.
local function raise(tokens, marker, now, member, number)
  local call = redis.call
  if call('ZADD', tokens, 'GT', 'CH', number, member) == 1 then return 1 end
  local floor = tonumber(call('ZSCORE', tokens, member))
  local highest, lead = string.match(call('GET', marker) or '', '^[2345] (%d+) (%d+)')
  if not highest then return 0, floor end
  -- No higher number has counted. Without this, a client with a wrong clock could block the lock.
  highest = math.max(highest, now) + lead * 1000
  if floor <= highest then return 0, floor end
  call('ZADD', tokens, string.format('%.0f', highest), member)
  return call('ZADD', tokens, 'GT', 'CH', number, member), highest
end

-- Adds a waiter to the queue, or renews its ticket. `is_new` is 1 if no quorum has accepted that yet. Returns the
-- number of waiters ahead, or nil if the queue is full; its length, which may be nil for the first waiter; and for a new
-- ticket, 1 if it is the highest one, or else the one that is.
local function join(tokens, marker, queue, expiries, now, waiter, ticket, is_new)
  local call, accepted, length = redis.call, 0, nil
  -- One of the two keys was evicted. A ticket without its expiry would block the queue for as long as others wait.
  if call('EXISTS', queue, expiries) == 1 then call('ZREMRANGEBYRANK', queue, 0, -1) end
  local expired = call('ZRANGEBYSCORE', expiries, '-inf', string.format('%d', now))
  if expired[1] then
    call('ZREM', queue, unpack(expired))
    call('ZREM', expiries, unpack(expired))
  end
  if is_new == '1' then
    length = call('ZCARD', queue)
    if length >= MAX_QUEUE and not call('ZSCORE', queue, waiter) then return nil, length end
    local is_highest, highest = raise(tokens, marker, now, queue, ticket)
    -- A highest ticket of 1 must not look like a success.
    accepted = is_highest == 1 and 1 or math.max(highest, 2)
  end
  local added = call('ZADD', queue, 'GT', ticket, waiter)
  -- Redis converts numbers to text more slowly.
  call('ZADD', expiries, string.format('%d', now + TICKET_LIFE * 1000), waiter)
  -- Once a set has had a long member, Redis keeps it as a skip list. With 64 waiters, that saves a quarter of the time.
  if length == 16 then
    for _, set in ipairs({queue, expiries}) do
      call('ZADD', set, '0', string.rep('~', 65))
      call('ZREM', set, string.rep('~', 65))
    end
  end
  call('PEXPIRE', queue, 'TICKET_LIFE')
  call('PEXPIRE', expiries, 'TICKET_LIFE')
  local ahead = call('ZRANK', queue, waiter)
  return ahead, length and length + added or ahead > 0 and call('ZCARD', queue) or nil, accepted
end
