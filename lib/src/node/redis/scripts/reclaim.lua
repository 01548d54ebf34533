-- Stores a holder's lock or entry on a single node that waits (see core/node_state/reclaiming.rs).
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker
-- ARGV[1]  the field   ARGV[2]  the head of a pinned entry, whose `acquired_at` is the token   ARGV[3]  the lease in milliseconds
-- ARGV[4], ARGV[5]  the total and the permits, unless it is the whole lock
-- Replies  reclaimed ttl head | held ttl value | absent (it was released) | closed

--include entry.lua
--include revoked.lua
--include released.lua
--include holders.lua
local field, asked, lease, total, permits = ARGV[1], entry(ARGV[2]), ARGV[3] + 0, tonumber(ARGV[4]), ARGV[5]
local owner = sub(field, 2)
local floor, votes_from = string.match(call('GET', KEYS[5]) or '', '^4 %d+ %d+ (%d+) (%d+)')
-- After the wait, an unpinned value may be a grant. A token above the floor base is none that the node has forgotten.
if not floor or clock[1] * 1000000 + clock[2] >= votes_from + 0 or asked.acquired_at + 0 > floor + 0 then return {'closed'} end
local state, value = state_of_key()
if state == 'not-a-lock' then return value end
-- The owner's release may have overtaken this reclaim. The reclaim has the higher sequence number, so its token is compared.
-- Over HTTP, the writer of an upgrade is released like a whole lock.
local function is_released(holder) return released_up_to(TOKENS, LOCK, holder) >= asked.acquired_at end
if total and is_released(field) or (total or 0) == 0 and is_released('w' .. owner) then return {'absent'} end
local refusal = value and {'held', call('PTTL', LOCK), call('GET', LOCK)}
if state == 'placeholder' then return refusal end

local function excludes(other)
  if not total or total == 0 or other.total == 0 then return true end
  local own = {}
  for _, permit in ipairs(numbers_of(permits)) do
    if permit > other.total then return true end
    own[permit] = true
  end
  for _, permit in ipairs(numbers_of(other.permits)) do
    if own[permit] or permit > total then return true end
  end
  return false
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
  local is_alone = total and total > 0 and not conflicts(field, total, permits, read(field))
  local all = is_alone and {field} or call('HGETALL', HOLDERS)
  for i = 1, #all, 2 do
    local name = all[i]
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
  -- An unpinned value may be an attempt during the wait, whatever its sequence number.
  if not other.request then
    if is_own and other.total == total and other.permits == permits then
      if other.number > number then number = other.number end
      if other.acquired_at > acquired_at then acquired_at = other.acquired_at else earliest = other.acquired_at end
    elseif other.acquired_at >= asked.acquired_at then
      return refusal
    end
  end
  if is_own then expiry = math.max(expiry, other.expiry) end
end
if is_revoked(TOKENS, LOCK, owner, earliest) then return {'held', 0, REFUSAL} end

-- A full server only lets scripts write that have written before.
call('ZREM', INDEX, '')
local head = number .. '+' .. acquired_at .. ' '
if total then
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
