-- Takes the minimum hold from a revoked lock, or from the reader that a downgrade has made of it.
-- KEYS[1…4]  see holders.lua
-- ARGV[1]  the owner   ARGV[2]  the longest time that any holder may rely on a lock, in milliseconds
-- Replies  1 (the owner's lock lasts no longer than that) | 0 (it is not revoked here)

--include entry.lua
--include revoked.lua
--include holders.lua
local owner, most = ARGV[1], tonumber(ARGV[2])
local state, value = state_of_key()
if state == 'not-a-lock' then return value end

if state == 'shared' then
  remove_expired()
  local reader = read('s' .. owner)
  if not reader or reader.expiry <= now_ms + most then return 1 end
  if not is_revoked(TOKENS, LOCK, owner, reader.acquired_at) then return 0 end
  -- A full server only lets scripts write that have written before.
  call('ZREM', INDEX, '')
  write('s' .. owner, reader.head, now_ms + most, reader.total, reader.permits, reader)
  settle(last_expiry(), 0)
  return 1
end

local lock = value and entry(value)
if not lock or lock.owner ~= owner then return 1 end
if not is_revoked(TOKENS, LOCK, owner, lock.acquired_at) then return 0 end
if call('PTTL', LOCK) > most then call('PEXPIRE', LOCK, ARGV[2]) end
return 1
