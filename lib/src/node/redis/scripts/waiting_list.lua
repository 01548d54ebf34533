-- Changes one process's place on a lock's waiting list, and calls those whose rank matters (see protocol/waiting/list.rs).
-- KEYS[1]  the lock   KEYS[2], KEYS[3]  its entries and their index (see holders.lua)
-- KEYS[4]  the list: each place by its order, and behind all of these, `~` and the place by its expiry
-- ARGV[1]  the place to remove, or an empty text   ARGV[2]  the place to add or renew, or an empty text
-- ARGV[3]  its order   ARGV[4]  the number of permits, or 1   ARGV[5]  for a roll call, the rank that the process had
-- A place is the id of its process in 16 characters, a serial number in 4 digits, and the milliseconds for its answer.
-- Replies  0. The process learns its rank from a call, so that no call can overtake a reply.

local call, sub, format = redis.call, string.sub, string.format
local lock, list, old, own = KEYS[1], KEYS[4], ARGV[1], ARGV[2]
local clock = call('TIME')
local now = LIST_EXPIRIES + clock[1] * 1000 + math.floor(clock[2] / 1000)

local function remove(place) call('ZREM', list, place, '~' .. place) end

-- How many more holders the lock takes.
local value, room = redis.pcall('GET', lock), ARGV[4] + 0
if value == 'SHARED_VALUE' then
  local has_newest = string.find(call('HGET', KEYS[2], 'newest') or '', 's', 1, true)
  room = room - call('ZCOUNT', KEYS[3], 1, 19999) - (has_newest and 1 or 0)
elseif value then
  room = 0
end
room = math.max(0, math.min(room, LIST_MOST_ROOM))

-- The ranks from `from` on have changed. Those before `to` are called.
local from, to = math.huge, math.max(LIST_FRONT, room)
for _, expired in ipairs(call('ZRANGEBYSCORE', list, 'LIST_EXPIRIES', format('%.0f', now), 'LIMIT', 0, 100)) do
  remove(sub(expired, 2))
  from = 0
end
if old ~= '' then
  from = math.min(from, call('ZRANK', list, old) or from)
  remove(old)
end
local is_new = own ~= '' and call('ZADD', list, ARGV[3], own, format('%.0f', now + TICKET_LIFE), '~' .. own) ~= 0
local own_rank = own ~= '' and call('ZRANK', list, own)
local has_rivals = own_rank and own_rank > 0 or call('ZCARD', list) > 2

-- Returns the number of listeners, or an error without the permission to publish.
local function tell(place, rank, is_roll_call)
  local text = format('%s%06d%02d%d%d', sub(place, 17, 20), rank, room, has_rivals and 1 or 0, is_roll_call and 1 or 0)
  return redis.pcall('PUBLISH', 'CHANNEL' .. lock .. '~' .. sub(place, 1, 16), text)
end

-- The roll call is for this many places at the front.
local doubted = 0
if own_rank then
  call('PEXPIRE', list, 'TICKET_LIFE')
  if (tonumber(tell(own, own_rank)) or 0) == 0 then
    remove(own)
  elseif is_new then
    from = math.min(from, own_rank)
  elseif ARGV[5] and room ~= 0 and own_rank >= ARGV[5] + 0 then
    doubted = math.min(own_rank, LIST_ROLL_CALL)
    from, to = 0, math.max(to, doubted)
  end
end

if from >= to then return 0 end

-- A process that does not listen has ended, and the next ones move up.
local rank = from
for _, place in ipairs(call('ZRANGEBYSCORE', list, '-inf', '(LIST_EXPIRIES', 'LIMIT', from, to + 16)) do
  if rank == to then break end
  local must_answer = doubted > 0 and call('ZADD', list, 'LT', 'CH', format('%.0f', now + sub(place, 21)), '~' .. place) == 1
  doubted = doubted - 1
  if place == own and rank == own_rank or tell(place, rank, must_answer) ~= 0 then rank = rank + 1 else remove(place) end
end
return 0
