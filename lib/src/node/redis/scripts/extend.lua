-- Extends an owner's lease. An expired lock is not taken again.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock
-- ARGV[1]  the owner   ARGV[2]  the token clock, 16 digits   ARGV[3]  the highest since to extend, 16 digits
-- ARGV[4]  the least remaining lease after the extension, in milliseconds
-- ARGV[5], ARGV[6]  unless that is all: the maximum lease, and 1 to add ARGV[4] to the remaining lease
-- Replies  value (extended to ARGV[4]) | extended ttl value | newer value | held ttl value | absent

--include revoked.lua
--include cutoff.lua
local call, lock_key, tokens_key, holder_id, asked_at, lease = redis.call, KEYS[1], KEYS[2], ARGV[1], ARGV[2], ARGV[4]
local held = redis.pcall('GET', lock_key)
if not held then return {'absent'} end
-- The key's value is not a lock: returns the error.
if held.err then return held end
local left = call('PTTL', lock_key)

-- The short path for a renewal: the owner's value is held already, and both its number and its lease rise.
local began = held:sub(18, 33)
local rest = '+' .. began .. ' ' .. holder_id
if not ARGV[5] and held:sub(17) == rest and began <= ARGV[3] and held:sub(1, 16) <= asked_at and left <= lease + 0
  and not is_revoked(tokens_key, lock_key, holder_id, began) and not is_cut_off(tokens_key, lock_key, asked_at)
  -- A full server refuses this write.
  and redis.pcall('SET', lock_key, asked_at .. rest, 'PX', lease).ok then
  call('ZADD', tokens_key, 'GT', asked_at, lock_key)
  return held
end

--include entry.lua
--include released.lua
local function is_released(own) return released_up_to(tokens_key, lock_key, 'w' .. holder_id) >= own.number end
local lock = entry(held)
-- A placeholder becomes the lock of its heir.
if lock and lock.since == PLACEHOLDER then
  local value = heir_of(lock, lock_key)
  local heir = value and entry(value)
  if heir and heir.owner == holder_id and not is_released(heir) then held, lock = value, heir end
end
-- The value of another Redlock client is only the owner.
if (lock and lock.owner or held) ~= holder_id then return {'held', left, held} end
if lock then
  -- The call has come after its owner's release. Its undo must still delete it.
  if lock.request and is_released(lock) then return {'absent'} end
  if lock.since > ARGV[3] then return {'newer', held} end
  if is_revoked(tokens_key, lock_key, holder_id, lock.since) then return {'held', left, REFUSAL} end
  -- This answer does not count, like that of a placeholder.
  if is_cut_off(tokens_key, lock_key, asked_at) then return {'held', 0, asked_at .. '+' .. PLACEHOLDER .. ' '} end
end

left = math.max(left, 0)
left = math.max(left, math.min(lease + (ARGV[6] == '1' and left or 0), ARGV[5] or lease))
-- A full server only lets scripts write that have written before.
call('PEXPIRE', lock_key, left)
if lock then call('SET', lock_key, held_at(lock, asked_at), 'PX', left) end
-- A later acquire must get a higher number. A rebuild finds locks by their names in this set.
call('ZADD', tokens_key, 'GT', asked_at, lock_key)
return {'extended', left, held}
