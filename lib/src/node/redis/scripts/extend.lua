-- Extends the leases of different locks, each for its owner. An expired lock is not taken again.
-- KEYS[1]  the highest token of each lock   KEYS[2…]  the locks
-- ARGV  for each lock, the key of its revocation. Then, for each lock: the owner; the token clock, 16 digits; the
--       highest `acquired_at` to extend, 16 digits; the least remaining lease after the extension, in milliseconds. Unless that
--       is all: the maximum lease, and 1 to add that time to the remaining lease
-- Replies  value (extended to that time) | extended ttl value | too-long ttl | newer value | held ttl value | absent;
--          for several locks, a list of these. If all take the short path, their values are one text.

local KEYS, ARGV, call, try, sub = KEYS, ARGV, redis.call, redis.pcall, string.sub
local tokens_key, count, answers, raised, last = KEYS[1], #KEYS - 1, {false}, {false, false}, 0
local max_lease = ARGV[5 * count + 1]
--include cutoff.lua

-- The short path for a renewal: the owner's value is pinned already, and both its sequence number and its lease rise.
if not max_lease and try('EXISTS', unpack(ARGV, 1, count)) == 0 then
  for i = 1, count do
    local key, holder_id, asked_at, began_by, lease = KEYS[i + 1], unpack(ARGV, count + 4 * i - 3, count + 4 * i)
    local stored = try('GET', key)
    local began = stored and not stored.err and sub(stored, ACQUIRED_AT_FIELD)
    local rest = began and began <= began_by and sub(stored, KIND_AT)
    if rest and rest == '+' .. began .. ' ' .. holder_id and sub(stored, NUMBER_FIELD) <= asked_at
      and call('PTTL', key) <= lease + 0 and not is_cut_off(tokens_key, key, asked_at)
      -- A full server refuses this write.
      and try('SET', key, asked_at .. rest, 'PX', lease).ok then
      answers[i], raised[last + 1], raised[last + 2], last = stored, asked_at, key, last + 2
    end
  end
  if last > 0 then call('ZADD', tokens_key, 'GT', unpack(raised)) end
  if last == 2 * count then return count == 1 and answers[1] or table.concat(answers) end
end

--include revoked.lua
--include entry.lua
--include released.lua
local function extend(lock_key, holder_id, asked_at, began_by, lease)
  local stored = try('GET', lock_key)
  if not stored then return {'absent'} end
  -- The key's value is not a lock: returns the error. The other locks are still extended.
  if stored.err then return stored end
  local left, lock = call('PTTL', lock_key), entry(stored)
  local function is_released(own) return released_up_to(tokens_key, lock_key, 'w' .. holder_id) >= own.number end
  -- A placeholder becomes the lock of its next owner.
  if lock and lock.acquired_at == PLACEHOLDER then
    local value = next_owner_of(lock, lock_key)
    local next_owner = value and entry(value)
    if next_owner and next_owner.owner == holder_id and not is_released(next_owner) then stored, lock = value, next_owner end
  end
  -- The value of another Redlock client is only the owner.
  if (lock and lock.owner or stored) ~= holder_id then return {'held', left, stored} end
  if lock then
    -- The round has come after its owner's release. Its undo must still delete it.
    if lock.request and is_released(lock) then return {'absent'} end
    if lock.acquired_at > began_by then return {'newer', stored} end
    if is_revoked(tokens_key, lock_key, holder_id, lock.acquired_at) then return {'held', left, REFUSAL} end
    -- This answer does not count, like that of a placeholder.
    if is_cut_off(tokens_key, lock_key, asked_at) then return {'held', 0, asked_at .. '+' .. PLACEHOLDER .. ' '} end
  end

  left = math.max(left, 0)
  if ARGV[5 * count + 2] == '1' then
    lease = left + lease
    if lease > max_lease + 0 then return {'too-long', left} end
  end
  left = math.max(left, math.min(lease, max_lease or lease))
  -- A full server only lets scripts write that have written before.
  call('PEXPIRE', lock_key, left)
  if lock then call('SET', lock_key, pinned_at(lock, asked_at), 'PX', left) end
  -- A later acquire must get a higher sequence number. A rebuild finds locks by their names in this set.
  call('ZADD', tokens_key, 'GT', asked_at, lock_key)
  return {'extended', left, stored}
end

for i = 1, count do
  answers[i] = answers[i] or extend(KEYS[i + 1], unpack(ARGV, count + 4 * i - 3, count + 4 * i))
end
return count == 1 and answers[1] or answers
