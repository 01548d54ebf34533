-- Stores a copy of a lock that its holder has on other nodes. Does nothing if it was released since.
-- KEYS[1]  the lock   KEYS[2]  the highest token of each lock   KEYS[3]  the marker
-- ARGV[1]  the lock's value, a pinned entry   ARGV[2]  the lease in milliseconds
-- Replies  1 (the owner has the lock) | 0 (released) | -1 (the key has another value)

--include entry.lua
--include revoked.lua
--include released.lua
local copy, lease = entry(ARGV[1]), tonumber(ARGV[2])
-- A node without a marker has lost its data, and has forgotten releases. Later, its rebuild deletes such copies.
if not string.find(redis.call('GET', KEYS[3]) or '', '^[345] ') then return 0 end
if released_up_to(KEYS[2], KEYS[1], 'w' .. copy.owner) >= copy.number then return 0 end

local value, present = ARGV[1], redis.call('GET', KEYS[1])
if present then
  present = entry(present)
  if not present or present.owner ~= copy.owner then return -1 end
  -- The node may have missed the release of a revoked acquisition. The owner's next one is not revoked.
  local has_ended = present.number < copy.acquired_at and is_revoked(KEYS[2], KEYS[1], copy.owner, present.acquired_at)
  if not has_ended then value = pinned_at(present, copy.number) end
  lease = math.max(lease, redis.call('PTTL', KEYS[1]))
end
-- A rebuild finds locks by their names in this set.
redis.call('ZADD', KEYS[2], 'GT', 1, KEYS[1])
redis.call('SET', KEYS[1], value, 'PX', lease)
-- Revocations are stored like copies. A client without a log of its own may send them.
local is_new = not present or present.number < copy.number
if is_new and (copy.owner == 'revoked' or copy.owner == 'forced') and string.find(KEYS[1], 'REVOCATION%x+$') then
  local what = copy.owner == 'forced' and ' is released by force' or ' is revoked'
  pcall(redis.log, redis.LOG_WARNING, 'everlock: the acquisition ' .. copy.acquired_at .. what)
end
return 1
