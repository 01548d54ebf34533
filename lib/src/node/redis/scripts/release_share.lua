-- Releases or undoes one entry of a shared lock. This runs for every reader, so it has no functions.
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker, if the node may wait
-- ARGV[1]  the field   ARGV[2]  the sequence number of a release, or the head of the entry to undo
-- ARGV[3]  the sign of the release, unless that is `+` (see release.lua)
-- Replies  entry (released, and no client is subscribed) | released entry subscribers | newer entry |
--          held ttl value | absent | undone 1 | undone 0

local call, sub, match = redis.call, string.sub, string.match
local lock, index, marker, field, number = KEYS[1], KEYS[3], KEYS[5], ARGV[1], ARGV[2]
--include paused.lua
local publish = not ARGV[3] or ARGV[3] == '*'
local value = redis.pcall('GET', lock)
local is_shared = value == 'SHARED_VALUE'
if not is_shared and type(value) == 'table' then return value end
local has_entries = is_shared or value and match(value, '^%d+%+0000000000000000 ')
local newest, is_undo = has_entries and call('HGET', KEYS[2], 'newest'), #number > NUMBER_LENGTH

-- The key lasts as long as the last entry. So that one has not expired, and its release needs no clock. The sequence
-- number of the release is not after the present time. If the other entries have ended since, the key expires at once.
if newest then
  local rest, last, holder = match(newest, '^((%d+) %d+ %d+)(.*)', 48)
  -- A full server refuses this write.
  if holder == field and is_shared and not is_undo and last > number and sub(newest, NUMBER_FIELD) <= number
    and not is_paused and redis.pcall('HSET', KEYS[2], 'newest', rest) == 0 then
    call('SET', lock, value, 'PXAT', last)
    if sub(newest, NUMBER_FIELD) ~= number then call('ZADD', KEYS[4], 'GT', number, lock) end
    local subscribers = publish and redis.pcall('PUBLISH', 'CHANNEL' .. lock, number)
    if subscribers == 0 then return newest end
    return {'released', newest, type(subscribers) == 'number' and subscribers or -1}
  end
  --include newest.lua
end

local own = has_entries and call('HGET', KEYS[2], field)
-- The hash was evicted: see `state_of_key` in holders.lua.
if is_shared and not own and call('EXISTS', KEYS[2]) == 0 then call('DEL', lock, index) end
if is_undo then
  if not own or sub(own, HEAD_FIELD) ~= number then return {'undone', 0} end
  number = sub(number, NUMBER_FIELD)
end

if own then
  local expiry, permits = match(own, '^(%d+) %d+ (.*)', OWNER_AT)
  local is_newer, last = sub(own, NUMBER_FIELD) > number, nil
  if not is_newer then
    call('HDEL', KEYS[2], field)
    -- The second member is that of a single permit.
    call('ZREM', index, expiry .. field, permits .. field, field)
    if #permits > 2 and string.find(permits, ',', 1, true) then
      for permit in string.gmatch(permits, '%d+') do call('ZREM', index, permit .. field) end
    end
    last = is_shared and (match(call('ZRANGE', index, '-1', '-1')[1] or '', '^%d+') or '0')
  end
  if last and #last == 13 and #expiry == 13 and last < expiry and last > number and not is_undo then
    call('SET', lock, value, 'PXAT', last)
    call('HSET', KEYS[2], 'newest', last)
  else
    local clock = call('TIME')
    local now_ms = clock[1] * 1000 + math.floor(clock[2] / 1000)
    if last and last + 0 < now_ms then
      call('DEL', lock, KEYS[2], index)
    elseif last and last + 0 < expiry + 0 then
      call('SET', lock, value, 'PXAT', last)
    end
    if expiry + 0 < now_ms then own = nil end
  end
  if own and is_newer then return {'newer', own} end
  if is_undo and not own then return {'undone', 0} end
end
-- As in release.lua. 58 is the colon of an unpinned value.
local is_original_round = own and string.byte(own, KIND_AT) == 58 and (is_undo or sub(own, KIND_AND_TAG) ~= ':COPY_TAG')
if not is_original_round or sub(own, NUMBER_FIELD) ~= number then redis.pcall('ZADD', KEYS[4], 'GT', number, lock) end
if (is_paused or not is_original_round) and (not ARGV[3] or ARGV[3] == '-') then
  local tokens, key, holder, acquired_at, life = KEYS[4], lock, field, number, TOMBSTONE_LIFE
  --include tombstone.lua
end
if not own and value and not is_shared then return {'held', call('PTTL', lock), value} end
-- Without the permission to publish, only the wake-up is lost.
local subscribers = publish and redis.pcall('PUBLISH', 'CHANNEL' .. lock, number)
if is_undo then return {'undone', 1} end
if not own then return {'absent'} end
if subscribers == 0 then return own end
return {'released', own, type(subscribers) == 'number' and subscribers or -1}
