-- Extends, copies or finds one entry of a shared lock.
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker   ARGV[1]  the operation   ARGV[2]  the field
-- extend   ARGV[3…7]  the sequence number, the highest `acquired_at` and the lease, as for extend.lua
--          Replies  extended ttl head total permits | too-long ttl | newer head | held ttl value | refused ttl 0 | absent
-- copy     ARGV[3…6]  the head, the lease in milliseconds, the total and the permits
--          ARGV[7]  present if the entry has no other permits, unless its number is higher
--          Replies  granted | exists | absent
-- find     Replies  found ttl head | absent

--include revoked.lua
--include cutoff.lua
--include renew.lua
--include entry.lua
--include released.lua
--include holders.lua
local operation, field = ARGV[1], ARGV[2]
local state, value = state_of_key()
if state == 'not-a-lock' then return value end
local is_blocked = state == 'exclusive' or state == 'placeholder'
local own = (state == 'shared' or state == 'placeholder') and read(field)
if own and own.expiry < now_ms then own = nil end

if operation == 'find' then return own and {'found', own.expiry - now_ms, own.head} or {'absent'} end

if state == 'shared' then remove_expired() end
if operation == 'extend' then
  if is_blocked then return {'held', call('PTTL', LOCK), value} end
  if not own then return {'absent'} end
  if own.acquired_at > ARGV[4] then return {'newer', own.head} end
  local left = own.expiry - now_ms
  if is_revoked(TOKENS, LOCK, sub(field, 2), own.acquired_at) then return {'held', call('PTTL', LOCK), REFUSAL} end
  if is_cut_off(TOKENS, LOCK, ARGV[3]) then return {'refused', 0, 0} end
  -- A rebuild has copied both entries. Either may be the one that is held.
  if conflicts(field, own.total, own.permits, own) then return {'refused', left, 0} end
  -- A full server only lets scripts write that have written before.
  call('ZREM', INDEX, '')
  local before = last_expiry()
  -- An upgrade takes over the read lock. Its response may have been lost, so it keeps that lease.
  local reader = own.total == 0 and read('s' .. sub(field, 2))
  local takes_over, lease = reader and (reader.number < own.number or reader.number < ARGV[3]), ARGV[5]
  if takes_over then left = math.max(left, reader.expiry - now_ms) end
  if ARGV[7] == '1' then
    lease = left + lease
    if lease > ARGV[6] + 0 then return {'too-long', left} end
  end
  if takes_over then remove('s' .. sub(field, 2), reader) end
  left = math.max(left, math.min(lease, ARGV[6] or lease))
  write(field, pinned_at(own, ARGV[3]), now_ms + left, own.total, own.permits, own)
  settle(math.max(now_ms + left, before), before)
  -- A later acquire must get a higher sequence number. A rebuild finds locks by their names in this set.
  call('ZADD', TOKENS, 'GT', ARGV[3], LOCK)
  return {'extended', left, own.head, own.total, own.permits}
end

local head, expiry, total, permits = ARGV[3], now_ms + ARGV[4], ARGV[5] + 0, ARGV[6]
local number = number_in(head)
if call('EXISTS', KEYS[5]) == 0 or released_up_to(TOKENS, LOCK, field) >= number then return {'absent'} end
if own and ARGV[7] and state == 'shared' and own.permits ~= permits and own.number <= number then
  --include keep_permits.lua
  -- The other permits go also if the copy is refused: they may be in the way of the entry that is in its way.
  own = keep_permits(field, own, permits)
  if last_expiry() > 0 then settle(last_expiry(), 0) end
end
if own then
  -- The owner keeps the permits of both entries, since either may count.
  local all, seen = {}, {}
  for _, permit in ipairs(numbers_of(permits .. ',' .. own.permits)) do
    if not seen[permit] then all[#all + 1], seen[permit] = permit, true end
  end
  table.sort(all)
  -- The node may have missed the release of a revoked acquisition. The owner's next one is not revoked.
  local has_ended = own.number < acquired_at_in(head) and is_revoked(TOKENS, LOCK, sub(field, 2), own.acquired_at)
  if not has_ended then head = pinned_at(own, number) end
  expiry = math.max(expiry, own.expiry)
  total, permits = math.min(total, own.total), table.concat(all, ',')
end
if is_blocked or state == 'shared' and conflicts(field, total, permits, own) then return {'exists'} end
if state == 'free' then begin() end
write(field, head, expiry, total, permits, own)
settle(last_expiry(), 0)
call('ZADD', TOKENS, 'GT', 1, LOCK)
return {'granted'}
