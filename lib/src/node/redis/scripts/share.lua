-- Acquires an entry of a shared lock: for a reader, for permits, or for an upgrade.
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker   KEYS[6]  the reservations of waiters (see waiter.lua)
-- KEYS[7]  see unconverted.lua   KEYS[8], KEYS[9]  the queue and the expiry of each ticket, if needed
-- ARGV[1]  the field   ARGV[2]  the head of its entry   ARGV[3]  the lease in milliseconds   ARGV[4]  the token
-- ARGV[5…7]  the total, the first permit to try, and the priority (see `Take` in protocol/shared.rs)
-- ARGV[8]  unless join.lua may take the request: the number of permits, the lowest and the highest one, 1 for a
--          downgrade, `!` to adopt the entry of another request of the owner,
--          `@` with the step that a conversion follows, and `=` with the permits that the owner has on other nodes, if any
-- ARGV[9…11]  see tickets.lua
-- Replies  permit (granted by join.lua); or granted total permits | unfenced total permits floor | held ttl value |
--          refused ttl acquired_at, with the member of the entry that expires first | newer number, with the total and the
--          permits of an entry that the request could adopt | absent | not-a-lock | queued position length value |
--          queue-full length, and last, for a new ticket: 1 if it is higher than all before it, or else the highest

--include join.lua
--include entry.lua
--include revoked.lua
--include cutoff.lua
--include released.lua
--include request.lua
--include holders.lua
--include tickets.lua
--include unconverted.lua
local field, head, token = ARGV[1], ARGV[2], ARGV[4]
local total, start, priority = ARGV[5] + 0, ARGV[6] + 0, ARGV[7]
local count, lowest, highest, downgrade, taken = 1, 1, math.min(total, UPGRADABLE_PERMIT - 1), '0', nil
if ARGV[8] then
  count, lowest, highest, downgrade = string.match(ARGV[8], '^(%d+) (%d+) (%d+) (%d)')
  count, lowest, highest, taken = count + 0, lowest + 0, highest + 0, string.match(ARGV[8], '=(.*)')
end
local now = clock[1] * 1000000 + clock[2]

local ahead, length, accepted = 0, 0, 0
if ARGV[9] then
  ahead, length, accepted = join(TOKENS, KEYS[5], KEYS[8], KEYS[9], now, ARGV[9], ARGV[10], ARGV[11])
  if not ahead then return {'queue-full', length, 0} end
end

-- Nodes with the same holders give the same `acquired_at`, so that the client can tell them from colliding attempts.
local function refusal(acquired_at)
  local holder, first = unpack(call('ZRANGEBYSCORE', INDEX, EXPIRIES, '+inf', 'WITHSCORES', 'LIMIT', 0, 1))
  if not acquired_at and first then
    local holders = table.concat(call('ZRANGEBYSCORE', INDEX, 1, TOTALS, 'LIMIT', 0, 1000), ' ')
    acquired_at = BEYOND_TOTAL + 1 + tonumber(sub(redis.sha1hex(holders), 1, 7), 16)
  end
  return {'refused', (first or now_ms) - now_ms, acquired_at or BEYOND_TOTAL, holder or '', accepted}
end

-- The permits for a new entry, or nil and the reply.
local function free_permits(is_shared)
  local has_more = call('EXISTS', KEYS[6], KEYS[7]) > 0
  local sign = has_more and redis.pcall('GET', KEYS[7])
  if is_unconverted(sign) then return nil, {'held', call('PTTL', KEYS[7]), sign, accepted} end
  if total == 0 then
    if conflicts(field, 0, '') then return nil, refusal() end
    return ''
  end
  local is_mixed = is_shared and not is_uniform(total, '')
  if is_mixed and call('ZCOUNT', INDEX, digits(total + 1), '19999') > 0 then
    return nil, refusal(BEYOND_TOTAL)
  end
  local limit, reservation_limit, reservation_expiry = highest, math.huge, nil
  if is_mixed then limit = math.min(limit, lowest_total(field)) end
  local reservations = has_more and call('ZRANGEBYSCORE', KEYS[6], digits(now_ms), '+inf', 'WITHSCORES') or {}
  for i = 1, #reservations, 2 do
    local number, most = string.match(reservations[i], '^(%d+) (%d+)')
    if number + 0 < priority + 0 and most + 0 < reservation_limit then reservation_limit, reservation_expiry = most + 0, reservations[i + 1] end
  end
  limit = math.min(limit, reservation_limit)

  local found, wanted = {}, taken and numbers_of(taken)
  if wanted then count = #wanted end
  -- Collects free permits by bisection.
  local function search(from, to)
    if from > to or #found == count then return end
    local used = is_shared and call('ZCOUNT', INDEX, digits(from), digits(to)) or 0
    if used == 0 then
      for permit = from, to do
        if #found == count then return end
        found[#found + 1] = permit
      end
    elseif used <= to - from then
      local middle = math.floor((from + to) / 2)
      search(from, middle)
      search(middle + 1, to)
    end
  end
  if wanted then
    for _, permit in ipairs(wanted) do search(math.max(permit, lowest), math.min(permit, limit)) end
  else
    search(start, math.min(start, limit))
    search(start + 1, limit)
    search(lowest, math.min(start - 1, limit))
  end
  if #found == count then
    if count == 1 then return digits(found[1]) end
    table.sort(found)
    return table.concat(found, ',')
  end
  return nil, reservation_expiry and {'refused', reservation_expiry - now_ms, BEHIND_WAITER, accepted} or refusal()
end

local state, value = state_of_key()
if state == 'not-a-lock' then return {state, accepted} end
local has_entries = state == 'shared' or state == 'placeholder'
if has_entries then remove_expired() end
local own = has_entries and read(field)

local adopts = ARGV[8] and string.find(ARGV[8], '!', 1, true)
local function newer(number)
  if adopts or not own then return {'newer', number, accepted} end
  return {'newer', number, math.min(total, own.total), own.permits, accepted}
end

local has_key, writer
local step = ARGV[8] and string.match(ARGV[8], '@(%d+)')
if downgrade == '1' then
  local lock = state == 'exclusive' and entry(value)
  has_key, writer = lock and lock.owner == sub(field, 2), has_entries and read('x' .. sub(field, 2))
  if not (has_key or writer or own) then return {'absent', accepted} end
  if step and (has_key and lock or writer or {number = step}).number > step then return {'absent', accepted} end
  -- The key of a round that has come after its release is undone, and must not become an entry.
  local is_late = has_key and lock.request and released_up_to(TOKENS, LOCK, 'w' .. lock.owner) >= lock.number
  if is_late then return {'absent', accepted} end
  -- The owner may have acquired the lock again. Otherwise the client's next round has a higher sequence number.
  local latest = has_key and lock.number or writer and writer.number
  if writer and own and own.number > latest then latest = own.number end
  if latest and latest > number_in(head) then return newer(latest) end
elseif total == 0 and not own then
  if not (has_entries and call('ZSCORE', INDEX, 'UPGRADABLE_PERMITs' .. sub(field, 2))) then return {'absent', accepted} end
  local reader = step and read('s' .. sub(field, 2))
  if reader and reader.acquired_at > step then return {'absent', accepted} end
end
-- A revoked owner can neither repeat its request, nor upgrade or downgrade.
if own or downgrade == '1' or total == 0 then
  local owner = sub(field, 2)
  local function refuses(holder) return holder and is_revoked(TOKENS, LOCK, owner, holder.acquired_at) end
  if refuses(has_key and entry(value)) or has_entries and (refuses(read('s' .. owner)) or refuses(read('x' .. owner))) then
    return {'held', call('PTTL', LOCK), REFUSAL, accepted}
  end
end
local asked = own and entry(head)
-- An earlier round of this request does not let it overtake the waiters ahead of it.
local repeated = own and is_of_request(own, asked)
if ahead > 0 and (repeated or not own) then return {'queued', ahead, length, value or '', accepted} end
if state ~= 'free' and state ~= 'shared' and not has_key then
  return {'held', call('PTTL', LOCK), value, accepted}
end
-- The request has come after its owner's release.
local released = released_up_to(TOKENS, LOCK, field)
if released >= number_in(head) then return newer(released) end

local expiry = now_ms + ARGV[3]
local permits
if has_key or writer then
  -- The response may be lost, and the owner may repeat the request for as long as it was the writer.
  expiry = math.max(expiry, now_ms + call('PTTL', LOCK))
  if writer then
    remove('x' .. sub(field, 2), writer)
    remove(field, own)
  end
  -- An undo would leave a gap for another writer.
  head, permits = number_in(head) .. '+' .. number_in(head) .. ' ', digits(start)
elseif own then
  local numbers = numbers_of(own.permits)
  total, permits, expiry = math.min(total, own.total), own.permits, math.max(expiry, own.expiry)
  local fits = #numbers >= count and (numbers[1] or lowest) >= lowest and (numbers[#numbers] or 0) <= highest
  if not fits or conflicts(field, total, permits, own) then return refusal() end
  if not repeated or own.number > asked.number then
    if not adopts then return newer(own.number) end
    head = pinned_at(own, asked.number)
  end
else
  local reply
  permits, reply = free_permits(state == 'shared')
  if not permits then return reply end
  -- The owner releases an upgrade to end its reader, so the upgrade must not expire first.
  local reader = total == 0 and read('s' .. sub(field, 2))
  if reader then expiry = math.max(expiry, reader.expiry) end
end
local before = 0
if state == 'shared' then before = last_expiry() else begin() end

local counts, floor = raise(TOKENS, KEYS[5], now, LOCK, token)
-- An even token counts only if it is the highest one, so it needs no record.
local is_recorded = token % 2 == 1
-- Without the entry of the first round, a release may have come in between.
if counts == 0 and taken and (own or has_key or writer) then
  local base = -(tonumber(call('ZSCORE', INDEX, BASE)) or 0)
  if is_recorded and token + 0 > base and not call('ZSCORE', INDEX, 't' .. token) then counts = 1 end
end
if counts == 1 and is_cut_off(TOKENS, LOCK, number_in(ARGV[2])) then counts, floor = 0, token + 0 end
unify(total)
write(field, head, expiry, total, permits, not (has_key or writer) and own)
if counts == 1 and is_recorded then
  call('ZADD', INDEX, '-' .. token, 't' .. token)
  -- Now and then, tokens that are two seconds old are forgotten. No lower one is accepted after that.
  if token % 61 == 0 then
    local base = math.max(math.min(token + 0, now) - 2000000, -(tonumber(call('ZSCORE', INDEX, BASE)) or 0))
    local kept, all = call('ZCOUNT', INDEX, '-inf', '(-' .. digits(base)), call('ZCOUNT', INDEX, '-inf', '(0')
    if all > kept then call('ZREMRANGEBYRANK', INDEX, kept, all - 1) end
    call('ZADD', INDEX, '-' .. digits(base), BASE)
  end
end
settle(math.max(expiry, before), before)
if counts == 1 then return {'granted', total, permits, accepted} end
return {'unfenced', total, permits, floor, accepted}
