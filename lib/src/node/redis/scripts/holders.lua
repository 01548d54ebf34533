-- Functions for the entries of a shared lock (see protocol/shared.rs). Scripts that include them have these first keys:
-- KEYS[1]  the lock
-- KEYS[2]  a hash of its entries. A field is `s`, or `x` for an upgrade, and the owner. Its value is the head of
--          an entry (protocol/stored.rs), the expiry in milliseconds, the total, and the permits.
--          A holder that comes and goes while the others stay needs no change of KEYS[3]. For this, the release of the
--          last entry leaves the field `newest`, with the last expiry of the others in 13 digits. join.lua stores a
--          later entry there, and nowhere else: its head, its expiry, those digits, ` total permit`, and its field. Its
--          release leaves the digits and ` total permit`, which shows that this permit is free for this total. Each other
--          change of the entries first deletes the field (newest.lua).
-- KEYS[3]  a sorted set for searches:
--            score                    member
--            minus a recent token     `t` and the token; or BASE
--            0                        the usual total, while all entries have it and no permit is beyond it
--            a permit                   the permit and the field
--            TOTALS + a total         the field; an entry without this member has the usual total
--            USUAL + the usual total  `usual`
--            an expiry                the expiry and the field
-- KEYS[4]  the highest token of each lock
--
-- A full server may evict any of the first three keys alone. An entry exists only while all three have it. The node waits
-- after an eviction, which protects the holders.

local call, sub = redis.call, string.sub
local LOCK, HOLDERS, INDEX, TOKENS = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local TOTALS, USUAL, EXPIRIES = 20000, 40000, '60000'
-- No token up to this member's is accepted. With a long member, Redis keeps the set as a skip list, which is faster.
local BASE = 'BASE_MEMBER'
local clock = call('TIME')
local now_ms = clock[1] * 1000 + math.floor(clock[2] / 1000)

-- A number as text. Redis would convert it more slowly.
local function digits(number) return string.format('%d', number) end

local function numbers_of(permits)
  local numbers = {}
  for number in string.gmatch(permits, '%d+') do numbers[#numbers + 1] = tonumber(number) end
  return numbers
end

-- An entry, also if it has expired.
local function read(field)
  local value = call('HGET', HOLDERS, field)
  local holder = value and entry(value)
  if not holder then return nil end
  local expiry, total, permits = string.match(holder.owner, '^(%d+) (%d+) (.*)')
  -- The index was evicted, so a rival may get these permits. The owner must not go on extending them.
  if not call('ZRANK', INDEX, expiry .. field) then
    call('HDEL', HOLDERS, field)
    return nil
  end
  holder.head, holder.owner = sub(value, HEAD_FIELD), ''
  holder.expiry, holder.total, holder.permits = tonumber(expiry), tonumber(total), permits
  return holder
end

local function remove(field, holder)
  if not holder then return end
  call('HDEL', HOLDERS, field)
  call('ZREM', INDEX, digits(holder.expiry) .. field, field)
  for permit in string.gmatch(holder.permits, '%d+') do call('ZREM', INDEX, permit .. field) end
end

-- Whether all entries have this total, and neither they nor these permits are beyond it.
local function is_uniform(total, permits)
  return call('ZRANK', INDEX, digits(total)) and (string.match(permits, '%d+$') or 0) + 0 <= total
end

-- Makes this the usual total if all entries have it, and no permit is beyond it. Then join.lua admits new holders.
local function unify(total)
  if call('ZRANK', INDEX, digits(total)) then return end
  local score, usual = digits(TOTALS + total), tonumber(call('ZSCORE', INDEX, 'usual'))
  local same = call('ZCOUNT', INDEX, score, score)
  local all = usual == USUAL + total and call('ZCOUNT', INDEX, '20000', '39999') or call('ZCOUNT', INDEX, EXPIRIES, '+inf')
  if same < all or call('ZCOUNT', INDEX, digits(total + 1), '19999') > 0 then return end
  if usual then call('ZREM', INDEX, digits(usual - USUAL)) end
  call('ZADD', INDEX, '0', digits(total), digits(USUAL + total), 'usual')
end

-- The lowest total of the entries, except for `own`, which has this field.
local function lowest_total(field, own)
  local first = call('ZRANGEBYSCORE', INDEX, '20000', '39999', 'WITHSCORES', 'LIMIT', '0', '2')
  local lowest = (first[first[1] == field and 4 or 2] or math.huge) - TOTALS
  local usual = (call('ZSCORE', INDEX, 'usual') or math.huge) - USUAL
  if usual >= lowest then return lowest end
  local have_usual = call('ZCOUNT', INDEX, EXPIRIES, '+inf') - call('ZCOUNT', INDEX, '20000', '39999')
  return have_usual > (own and not call('ZRANK', INDEX, field) and 1 or 0) and usual or lowest
end

-- Stores an entry. If it replaces `own`, it has all of its permits.
local function write(field, head, expiry, total, permits, own)
  expiry = digits(expiry)
  call('HSET', HOLDERS, field, string.format('%s%s %d %s', head, expiry, total, permits))
  if own then call('ZREM', INDEX, digits(own.expiry) .. field) end
  call('ZADD', INDEX, expiry, expiry .. field)
  if own and own.total == total and own.permits == permits then return end
  for permit in string.gmatch(permits, '%d+') do call('ZADD', INDEX, permit, permit .. field) end
  if is_uniform(total, permits) then return end
  call('ZADD', INDEX, digits(TOTALS + total), field)
  local usual = call('ZSCORE', INDEX, 'usual')
  if usual then call('ZREM', INDEX, digits(usual - USUAL)) end
end

local function index_newest()
  local newest = call('HGET', HOLDERS, 'newest')
  if not newest then return end
  --include newest.lua
end

-- The value of the lock's key, and its state: free, shared, placeholder, exclusive or not-a-lock. A placeholder
-- becomes the shared value if that is its next owner and the other leases have ended (protocol/stored.rs). Scripts call this before
-- they look at any entry.
local function state_of_key()
  local value = redis.pcall('GET', LOCK)
  if not value then return 'free' end
  if value == 'SHARED_VALUE' then
    -- The hash was evicted. No release could find its permits in the index, so they would stay taken.
    if call('EXISTS', HOLDERS) == 0 then
      call('DEL', LOCK, INDEX)
      return 'free'
    end
    index_newest()
    return 'shared', value
  end
  if type(value) == 'table' then return 'not-a-lock', value end
  local lock = entry(value)
  if not lock or lock.acquired_at ~= PLACEHOLDER then return 'exclusive', value end
  index_newest()
  if next_owner_of(lock, LOCK) == 'SHARED_VALUE' then return 'shared', 'SHARED_VALUE' end
  return 'placeholder', value
end

local function remove_expired()
  for _, member in ipairs(call('ZRANGEBYSCORE', INDEX, EXPIRIES, '(' .. digits(now_ms))) do
    local field = string.match(member, '^%d+(.*)')
    local holder = read(field)
    -- The index may outlast an eviction of the hash, and the owner may have a new entry.
    call('ZREM', INDEX, member)
    if not holder then call('ZREM', INDEX, field) elseif holder.expiry < now_ms then remove(field, holder) end
  end
end

local function last_expiry() return tonumber(string.match(call('ZRANGE', INDEX, '-1', '-1')[1] or '', '^%d+')) or 0 end

-- Gives the lock's key the shared value until `last`, the expiry of the last entry. The other keys last up to a
-- second longer, so that they seldom change: only if `last` is in a later second than the expiry `before`.
local function settle(last, before)
  if last < now_ms then return call('DEL', LOCK, HOLDERS, INDEX) end
  call('SET', LOCK, 'SHARED_VALUE', 'PXAT', digits(last))
  if last - last % 1000 > before then
    local life = digits(last - last % 1000 + 1002 - now_ms)
    call('PEXPIRE', HOLDERS, life)
    call('PEXPIRE', INDEX, life)
  end
end

-- Begins a lock without entries. Its tokens must be above all that the last exclusive holder may have used.
local function begin()
  local floor = tonumber(call('ZSCORE', TOKENS, LOCK)) or 0
  local base = digits(floor - floor % 64 + 63)
  -- This write comes first, since a full server refuses it.
  call('ZADD', TOKENS, base, LOCK)
  call('DEL', HOLDERS, INDEX)
  call('ZADD', INDEX, '-' .. base, BASE)
end

-- Whether an entry conflicts with any other. `own` is the entry that it replaces. An upgrade passes its owner's
-- entry as a reader.
local function conflicts(field, total, permits, own)
  if total == 0 then
    local owners = (own and 1 or 0) + (call('HGET', HOLDERS, 's' .. sub(field, 2)) and 1 or 0)
    return call('ZCOUNT', INDEX, EXPIRIES, '+inf') > owners
  end
  local highest = 0
  for permit in string.gmatch(permits, '%d+') do
    for _, member in ipairs(call('ZRANGEBYSCORE', INDEX, permit, permit)) do
      if member ~= permit .. field then return true end
    end
    highest = permit
  end
  if is_uniform(total, permits) then return false end
  local beyond = 0
  for _, permit in ipairs(numbers_of(own and own.permits or '')) do
    if permit > total then beyond = beyond + 1 end
  end
  return call('ZCOUNT', INDEX, digits(total + 1), '19999') > beyond or lowest_total(field, own) < highest + 0
end
