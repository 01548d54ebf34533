-- Releases a lock that has a minimum hold. For the rest of that, the key stays as a finished entry (protocol/stored.rs).
-- KEYS[1]  the highest token of each lock   KEYS[2]  the lock
-- ARGV[1]  the release's sequence number, 16 digits   ARGV[2]  the owner   ARGV[3]  the minimum in milliseconds
-- ARGV[4]  the channel for releases, if this one is published
-- Replies  released value subscribers | newer value | held ttl value | absent

--include entry.lua
--include revoked.lua
local call, key, number = redis.call, KEYS[2], ARGV[1]
local stored = redis.pcall('GET', key)
-- The key's value is not a lock: returns the error.
if type(stored) == 'table' then return stored end
local lock, finished = stored and entry(stored), 'FINISHED' .. ARGV[2]
local is_own = lock and (lock.owner == ARGV[2] or lock.owner == finished)
if is_own then
  if lock.number > number then return {'newer', stored} end
  local rest = ARGV[3] - math.floor(math.max(number - lock.acquired_at, 0) / 1000)
  -- The release may be late, or the acquire may have had no minimum.
  rest = math.min(rest, call('PTTL', key))
  if is_revoked(KEYS[1], key, ARGV[2], lock.acquired_at) then rest = 0 end
  -- A full server only lets scripts write that have written before.
  call('DEL', key)
  if rest > 0 then call('SET', key, number .. '+' .. lock.acquired_at .. ' ' .. finished, 'PX', rest) end
end
-- As in release.lua. But this tombstone only stops copies: a rebuild must keep the job for its minimum.
redis.pcall('ZADD', KEYS[1], 'GT', number, key)
do
  local sub, tokens, holder, acquired_at, life = string.sub, KEYS[1], 'w' .. ARGV[2], '9999999999999999', TOMBSTONE_LIFE
  --include tombstone.lua
end
if stored and not is_own then return {'held', call('PTTL', key), stored} end
-- Waiters try again, and learn when the lock is free.
local subscribers = ARGV[4] and redis.pcall('PUBLISH', ARGV[4], number)
if not stored then return {'absent'} end
return {'released', stored, type(subscribers) == 'number' and subscribers or -1}
