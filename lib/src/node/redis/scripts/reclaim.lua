-- Stores a holder's lock or entry on a single node that waits (see node/memory/state.rs).
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker
-- ARGV[1]  the field: a letter for the kind of holder, and the owner
-- ARGV[2]  the head of a pinned entry, whose `acquired_at` is the token
-- ARGV[3]  the lease in milliseconds
-- ARGV[4], ARGV[5]  the total and the permits, unless it is the whole lock
-- Replies  reclaimed ttl head | held ttl value | absent (it was released) | closed
--
-- A single node has no peers to rebuild it, so its holders bring their locks back:
--   1. A acquires the lock with the token 200.
--   2. The server restarts empty or with old data, or a replica takes over. The node grants nothing until `votes_from`.
--   3. A's next extension finds that the node waits, and sends this script.
--   4. The wait ends. The node has A's lock, and refuses B.
--
-- The node's data may be old and reclaims may be late, so tokens decide: of two acquisitions that exclude each other, the
-- one with the lower token has ended. The client checks the rest: the reply counts only within A's validity, and once
-- the old server can't grant locks any more (docs/internals/nodes.md, "Reclaims").

--include entry.lua
--include revoked.lua
--include released.lua
--include holders.lua
local field, asked, lease, total, permits = ARGV[1], entry(ARGV[2]), ARGV[3] + 0, tonumber(ARGV[4]), ARGV[5]
local owner = sub(field, 2)
-- There are three kinds of holders. A whole lock has the lock's key, and no total. The writer of an upgrade has an entry
-- with the total 0. Both exclude all others. A reader or a holder of permits has an entry with a higher total.
local has_entry = total ~= nil
local is_writer = not has_entry or total == 0
local floor, votes_from = string.match(call('GET', KEYS[5]) or '', '^[45] %d+ %d+ (%d+) (%d+)')
-- Only during the wait. Suppose that A's reclaim is delayed, the wait ends, and B is granted the lock. B's value is
-- unpinned, so the reclaim would replace it, and C could follow while B still relies on the lock.
-- All tokens from before the loss are at most the floor base. A higher one is from a wrong receipt, and would keep the
-- true holder out.
if not floor or clock[1] * 1000000 + clock[2] >= votes_from + 0 or asked.acquired_at + 0 > floor + 0 then return {'closed'} end
local state, value = state_of_key()
if state == 'not-a-lock' then return value end
-- A releases the lock with the sequence number 210, while a renewal is under way. That sends its reclaim with 220, which
-- is above the tombstone, and would store the released lock again. So the tombstone is compared with the token, 200. A
-- later acquisition of A has a token above 210, and can be reclaimed.
-- Over HTTP, the writer of an upgrade is released like a whole lock.
local function is_released(holder) return released_up_to(TOKENS, LOCK, holder) >= asked.acquired_at end
if has_entry and is_released(field) or is_writer and is_released('w' .. owner) then return {'absent'} end
local refusal = value and {'held', call('PTTL', LOCK), call('GET', LOCK)}
if state == 'placeholder' then return refusal end

local own, highest = {}, 0
for _, permit in ipairs(numbers_of(permits or '')) do own[permit], highest = true, math.max(highest, permit) end

-- Whether an entry of a shared lock conflicts with the reclaimed one. The holders of other permits may be alive, and stay.
local function excludes(other)
  if is_writer or other.total == 0 or highest > other.total then return true end
  for _, permit in ipairs(numbers_of(other.permits)) do
    if own[permit] or permit > total then return true end
  end
  return false
end

-- The fields of the entries that may be the owner's or exclude it, as the keys of a table.
local function suspects()
  local fields = {[field] = true}
  if not is_writer and is_uniform(total, permits) then
    for permit in string.gmatch(permits, '%d+') do
      for _, member in ipairs(call('ZRANGEBYSCORE', INDEX, permit, permit)) do fields[sub(member, #permit + 1)] = true end
    end
  elseif is_writer or conflicts(field, total, permits, read(field)) then
    local all = call('HGETALL', HOLDERS)
    for i = 1, #all, 2 do fields[all[i]] = true end
  end
  return fields
end

-- The owner's own value, and those that exclude it.
local found = {}
if state == 'exclusive' then
  found[1] = entry(value)
  -- Another Redlock client wrote the key.
  if not found[1] then return refusal end
  found[1].expiry = now_ms + call('PTTL', LOCK)
elseif state == 'shared' then
  remove_expired()
  for name in pairs(suspects()) do
    local other = read(name)
    if other and other.expiry >= now_ms and (sub(name, 2) == owner or excludes(other)) then
      other.field, other.owner = name, sub(name, 2)
      found[#found + 1] = other
    end
  end
end

local number, acquired_at, earliest, expiry = asked.number, asked.acquired_at, asked.acquired_at, now_ms + lease
for _, other in ipairs(found) do
  local is_own = other.owner == owner
  -- Only unpinned values have a `request`, and their tokens don't count. B's attempt with the token 300 takes the key
  -- during the wait, although the vote does not count. If that stopped A, any waiter could make A lose its lock. If B was
  -- granted the lock before the loss instead, B's own reclaim replaces A's value, by its higher token.
  if not other.request then
    if is_own and other.total == total and other.permits == permits then
      -- The owner's own value keeps the higher of both numbers. A had the lock with the token 100, then B with 150, and now
      -- A with 200, but the server still has A's first, pinned value. If that kept 100, B's late reclaim would win.
      if other.number > number then number = other.number end
      if other.acquired_at > acquired_at then acquired_at = other.acquired_at else earliest = other.acquired_at end
    elseif other.acquired_at >= asked.acquired_at then
      -- A has reclaimed the lock with 200, and the reclaim of the former holder B arrives late, with 150. Without this
      -- refusal, B's value would replace A's, and could end while A relies on the lock. In the other order, A replaces B.
      if other.field ~= 'x' .. owner or permits ~= 'UPGRADABLE_PERMIT' then return refusal end
      -- A reader's own upgrade does not show that the read lock has ended, since the response may have been lost. Both
      -- entries stay, as during an upgrade.
      other.field = nil
    end
  end
  if is_own then expiry = math.max(expiry, other.expiry) end
end
if is_revoked(TOKENS, LOCK, owner, earliest) then return {'held', 0, REFUSAL} end

-- A full server only lets scripts write that have written before.
call('ZREM', INDEX, '')
local head = number .. '+' .. acquired_at .. ' '
if has_entry then
  if state ~= 'shared' then begin() end
  for _, other in ipairs(found) do
    if other.field then remove(other.field, other) end
  end
  write(field, head, expiry, total, permits)
  settle(last_expiry(), 0)
else
  call('DEL', HOLDERS, INDEX)
  call('SET', LOCK, head .. owner, 'PXAT', digits(expiry))
end
-- A later acquire must get a higher sequence number.
call('ZADD', TOKENS, 'GT', asked.number, LOCK)
return {'reclaimed', expiry - now_ms, head}
