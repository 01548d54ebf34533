-- Extends an owner's lease. An expired lock is not taken again.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock
-- ARGV[1]  the token clock, 16 digits   ARGV[2]  the owner
-- ARGV[3]  the least remaining lease after the extension, in milliseconds   ARGV[4]  the maximum lease
-- ARGV[5]  1 to add ARGV[3] to the remaining lease instead
-- Replies  extended ttl value | held ttl value | absent

--include entry.lua
--include revoked.lua
--include cutoff.lua
--include released.lua
local held = redis.pcall('GET', KEYS[1])
-- The key's value is not a lock: returns the error.
if type(held) == 'table' then return held end
if not held then return {'absent'} end
local left = redis.call('PTTL', KEYS[1])
local lock = entry(held)
-- A placeholder becomes the lock of its heir when the other leases have ended, unless it was released (core/stored/heir.rs).
if lock and lock.since == PLACEHOLDER then
  local value = heir_of(lock, KEYS[1])
  local heir = value and entry(value)
  local is_due = heir and heir.owner == ARGV[2] and released_up_to(KEYS[2], KEYS[1], 'w' .. heir.owner) < heir.number
  if is_due then held, lock = value, heir end
end
-- The value of another Redlock client is only the owner.
if (lock and lock.owner or held) ~= ARGV[2] then return {'held', left, held} end
-- The call has come after its owner's release. Its undo must still delete it.
if lock and lock.request and released_up_to(KEYS[2], KEYS[1], 'w' .. ARGV[2]) >= lock.number then return {'absent'} end
if lock and is_revoked(KEYS[2], KEYS[1], lock.owner, lock.since) then return {'held', left, REFUSAL} end
-- This answer does not count, like that of a placeholder.
if lock and is_cut_off(KEYS[2], KEYS[1], ARGV[1]) then return {'held', 0, ARGV[1] .. '+0000000000000000 '} end

left = math.max(left, 0)
local asked = ARGV[3] + (ARGV[5] == '1' and left or 0)
left = math.max(left, math.min(asked, ARGV[4]))
-- A full server only lets scripts write that have written before.
redis.call('PEXPIRE', KEYS[1], left)
if lock then redis.call('SET', KEYS[1], held_at(lock, ARGV[1]), 'PX', left) end
-- A later acquire must get a higher number. A rebuild finds locks by their names in this set.
redis.call('ZADD', KEYS[2], 'GT', ARGV[1], KEYS[1])
return {'extended', left, held}
