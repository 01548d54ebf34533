-- Releases locks.
-- KEYS[1]  the highest token of each lock   KEYS[2…]  the locks
-- ARGV  for each lock, one text: the release's number, 16 digits; a sign; the owner. With `+` or `*` it is
--       published, and with `+` or `-` it leaves a tombstone.
-- Replies  value (released, and no client is subscribed) | released value subscribers | newer value |
--          held ttl value | absent; for several locks, a list of these

local redis, lock, first = redis, KEYS[2], ARGV[1]
local value, named = redis.pcall('GET', lock), first:sub(1, 16)
-- Most releases are alone, and find the call that took the lock. The function below costs the node 5 % more for these.
-- The colon and the tag are those of a client's call, and the signs below 44 are `*` and `+`.
local found = value and not ARGV[2] and value.sub and value:sub(17, 23) == ':OWN_TAG' and value:sub(1, 16)
if found and (found == named or found < named and value:byte(34) == 32) and value:sub(35) == first:sub(18) then
  redis.call('DEL', lock)
  if found ~= named and named ~= '9999999999999999' then redis.pcall('ZADD', KEYS[1], 'GT', named, lock) end
  local subscribers = first:byte(17) < 44 and redis.pcall('PUBLISH', 'CHANNEL' .. lock, named) or 0
  if subscribers == 0 then return value end
  return {'released', value, type(subscribers) == 'number' and subscribers or -1}
end

local call, sub = redis.call, string.sub

-- `held` is the key's value.
local function release(key, order, held)
  local number, owner = sub(order, 1, 16), sub(order, 18)
  local sign = sub(order, 17, 17)
  local publish = sign == '+' or sign == '*'
  -- The key's value is not a lock: returns the error. The other locks are still released.
  if type(held) == 'table' then return held end
  -- Another client's value may end like the owner, so the separators of an entry are checked, too.
  -- The owner of a finished job may end its minimum hold.
  local kind = held and (sub(held, 35) == owner or sub(held, 35) == 'FINISHED' .. owner)
  kind = kind and string.byte(held, 34) == 32 and sub(held, 17, 17)
  kind = (kind == ':' or kind == '+') and kind
  -- The value of another Redlock client is only the owner.
  local is_own, life = kind or held == owner, TOMBSTONE_LIFE
  -- A value begins with its number. A lock that was taken or extended later stays.
  local own = kind and sub(held, 1, 16)
  if own and own > number then return {'newer', held} end
  -- The tombstone of a finished job lasts for the rest of its minimum hold.
  if kind == '+' and #held > 34 + #owner then life = math.max(life, call('PTTL', key)) end
  if is_own then call('DEL', key) end
  local is_call = kind == ':' and sub(held, 18, 23) ~= 'COPY_TAG'
  -- The next acquire must get a higher number. That of a call is recorded already, by its token.
  -- The highest number stands for any. No acquire could get above it.
  if (not is_call or own ~= number) and number ~= '9999999999999999' then redis.pcall('ZADD', KEYS[1], 'GT', number, key) end
  -- Unless the node had just the call, a late request or a copy may be under way to it.
  if not is_call and (sign == '+' or sign == '-') then
    local tokens, holder, since = KEYS[1], 'w' .. owner, number
    --include tombstone.lua
  end
  if held and not is_own then return {'held', call('PTTL', key), held} end
  -- Without the permission to publish, only the wake-up is lost.
  local subscribers = publish and redis.pcall('PUBLISH', 'CHANNEL' .. key, number) or 0
  if not held then return {'absent'} end
  if subscribers == 0 then return held end
  return {'released', held, type(subscribers) == 'number' and subscribers or -1}
end

local answers = {}
for i, order in ipairs(ARGV) do
  if i > 1 then value = redis.pcall('GET', KEYS[i + 1]) end
  answers[i] = release(KEYS[i + 1], order, value)
end
return ARGV[2] and answers or answers[1]
