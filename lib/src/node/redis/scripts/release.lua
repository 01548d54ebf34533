-- Releases different locks.
-- KEYS[1]  the highest token of each lock   KEYS[2…]  the locks, and then the marker if the node may wait
-- ARGV  for each lock, one text: the release's sequence number, 16 digits; a sign; the owner. With `+` or `*` it is
--       published, and with `+` or `-` it leaves a tombstone.
-- Replies  value (released, and no client is subscribed) | released value subscribers | newer value |
--          held ttl value | absent; for several locks, a list of these. If all take the short path, and no client is
--          subscribed, their values are one text.

local KEYS, ARGV, call, try, sub = KEYS, ARGV, redis.call, redis.pcall, string.sub
local count, marker = #ARGV, KEYS[#ARGV + 2]
--include paused.lua
local answers, is_short, raised, last = {false}, not is_paused, nil, 0

-- The short path: each release finds the unpinned value of a client that took its lock, so none leaves a tombstone.
for i = 1, count do
  local order, value = ARGV[i], try('GET', KEYS[i + 1])
  answers[i] = value
  is_short = is_short and value and not value.err and sub(value, KIND_AND_TAG) == ':OWN_TAG'
    and sub(value, OWNER_AT) == sub(order, SIGN_AT + 1)
  local named = is_short and sub(order, NUMBER_FIELD)
  local found = is_short and sub(value, NUMBER_FIELD)
  if found ~= named then
    is_short = found < named and value:byte(SPACE_AT) == 32 and named ~= '9999999999999999'
    raised = raised or {false, false}
    raised[last + 1], raised[last + 2], last = named, KEYS[i + 1], last + 2
  end
end
if is_short then
  call('DEL', unpack(KEYS, 2, count + 1))
  if raised then try('ZADD', KEYS[1], 'GT', unpack(raised)) end
  local is_unheard = true
  for i = 1, count do
    local order = ARGV[i]
    -- The signs below 44 are `*` and `+`.
    local subscribers = order:byte(SIGN_AT) < 44 and redis.pcall('PUBLISH', 'CHANNEL' .. KEYS[i + 1], sub(order, NUMBER_FIELD)) or 0
    if subscribers ~= 0 then
      is_unheard, answers[i] = false, {'released', answers[i], type(subscribers) == 'number' and subscribers or -1}
    end
  end
  return count == 1 and answers[1] or is_unheard and table.concat(answers) or answers
end

-- `stored` is the key's value.
local function release(key, order, stored)
  local number, owner = sub(order, NUMBER_FIELD), sub(order, SIGN_AT + 1)
  local sign = sub(order, SIGN_AT, SIGN_AT)
  local publish = sign == '+' or sign == '*'
  -- The key's value is not a lock: returns the error. The other locks are still released.
  if type(stored) == 'table' then return stored end
  -- Another client's value may end like the owner, so the separators of an entry are checked, too.
  -- The owner of a finished job may end its minimum hold.
  local kind = stored and (sub(stored, OWNER_AT) == owner or sub(stored, OWNER_AT) == 'FINISHED' .. owner)
  kind = kind and string.byte(stored, SPACE_AT) == 32 and sub(stored, KIND_AT, KIND_AT)
  kind = (kind == ':' or kind == '+') and kind
  -- The value of another Redlock client is only the owner.
  local is_own, life = kind or stored == owner, TOMBSTONE_LIFE
  -- A value begins with its sequence number. A lock that was taken or extended later stays.
  local own = kind and sub(stored, NUMBER_FIELD)
  if own and own > number then return {'newer', stored} end
  -- The tombstone of a finished job lasts for the rest of its minimum hold.
  if kind == '+' and #stored > HEAD_LENGTH + #owner then life = math.max(life, call('PTTL', key)) end
  if is_own then call('DEL', key) end
  local is_original_round = kind == ':' and sub(stored, KIND_AND_TAG) ~= ':COPY_TAG'
  -- The next acquire must get a higher sequence number. That of a round is recorded already, by its token.
  -- The highest number stands for any. No acquire could get above it.
  if (not is_original_round or own ~= number) and number ~= '9999999999999999' then redis.pcall('ZADD', KEYS[1], 'GT', number, key) end
  -- Unless the node had just the unpinned value, a late request or a copy may be under way to it.
  if (is_paused or not is_original_round) and (sign == '+' or sign == '-') then
    local tokens, holder, acquired_at = KEYS[1], 'w' .. owner, number
    --include tombstone.lua
  end
  if stored and not is_own then return {'held', call('PTTL', key), stored} end
  -- Without the permission to publish, only the wake-up is lost.
  local subscribers = publish and redis.pcall('PUBLISH', 'CHANNEL' .. key, number) or 0
  if not stored then return {'absent'} end
  if subscribers == 0 then return stored end
  return {'released', stored, type(subscribers) == 'number' and subscribers or -1}
end

for i = 1, count do answers[i] = release(KEYS[i + 1], ARGV[i], answers[i]) end
return count == 1 and answers[1] or answers
