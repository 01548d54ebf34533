-- Reads the holders and the waiters of locks, for a list or a revocation.
-- KEYS[1]  the highest token of each lock   KEYS[2…]  the locks
-- ARGV[1]  the prefix of the node's keys   ARGV[2]  NUMSUB, or SHARDNUMSUB if channels are sharded
-- ARGV[3]  about how many entries of shared locks to read   ARGV[4]  where to go on in the first lock, or 0
-- Replies  where to go on in the last lock that it has read, or 0; then for each of the first locks, its waiters and five
--          fields for each holder: its value, the rest of its lease or -1 if that never ends, whether it is revoked, and
--          its total and its number of permits if it is an entry of a shared lock or else 0 and 0

--include companion.lua
--include entry.lua
--include revoked.lua
local KEYS, call, try = KEYS, redis.call, redis.pcall
local tokens, room = KEYS[1], ARGV[3] + 0

-- Returns 1 if the holder with this value is revoked, or else 0. The value of another client has no revocation.
-- This runs for every lock, and few have a revocation. So it first asks with an empty `acquired_at`, which any covers.
local function revoked_flag(key, value)
  local owner = sub(value, OWNER_AT)
  return is_revoked(tokens, key, owner, '') and is_revoked(tokens, key, owner, acquired_at_in(value)) and 1 or 0
end

-- Adds the entries of a shared lock (see holders.lua) that expire at `from` or later, as far as there is room, and counts
-- the reservations of its waiters. Returns where to go on, or 0. A renewal only moves an entry back, so none is missed.
local function add_entries(lock, key, from)
  local clock = call('TIME')
  local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
  local hash, index = companion(key, '~holders'), companion(key, '~slots')
  local function add_entry(head, expiry, total, permits, owner)
    if head and expiry + 0 >= now then
      local value, at = head .. owner, #lock
      lock[at + 1], lock[at + 2], lock[at + 3], lock[at + 4] = value, expiry - now, revoked_flag(key, value), total + 0
      lock[at + 5] = select(2, string.gsub(permits, '%d+', ''))
    end
  end
  add_entry(string.match(call('HGET', hash, 'newest') or '', '^(%S+ )(.............)%d+ (%d+) (%d+)s(.*)'))
  from = string.format('%d', math.max(from, now))
  local last = call('ZRANGEBYSCORE', index, from, '+inf', 'WITHSCORES', 'LIMIT', room, 1)[2]
  for _, member in ipairs(call('ZRANGEBYSCORE', index, from, last or '+inf')) do
    local field = string.match(member, '^%d+(.*)')
    local head, expiry, total, permits = string.match(call('HGET', hash, field) or '', '^(%S+ )(%d+) (%d+)(.*)')
    add_entry(head, expiry, total, permits, sub(field, 2))
    room = room - 1
  end
  lock[1] = math.max(lock[1], call('ZCOUNT', companion(key, '~marks'), string.format('%d', now), '+inf'))
  return last and last + 1 or 0
end

local channels, queues, lists, reply = {}, {}, {}, {0}
for i = 2, #KEYS do
  local first, rest = around_companion(KEYS[i])
  queues[i - 1], lists[i - 1] = first .. '~queue' .. rest, first .. '~waiting' .. rest
  channels[i - 1] = 'CHANNEL' .. KEYS[i]
end
-- Few locks have a queue, so one command looks at all. Without a permission, only the waiters are missing.
local has_queues = try('EXISTS', unpack(queues)) ~= 0
local has_lists = try('EXISTS', unpack(lists)) ~= 0
local subscribers = try('PUBSUB', ARGV[2], unpack(channels))

for i = 2, #KEYS do
  local key, waiters = KEYS[i], subscribers[2 * i - 2] or 0
  if has_queues then waiters = math.max(waiters, tonumber(try('ZCARD', queues[i - 1])) or 0) end
  -- A waiting list has two members for each process.
  if has_lists then waiters = math.max(waiters, (tonumber(try('ZCARD', lists[i - 1])) or 0) / 2) end
  local value = try('GET', key)
  if value == 'SHARED_VALUE' then
    reply[i] = {waiters}
    reply[1] = add_entries(reply[i], key, i == 2 and ARGV[4] or 0)
  elseif value and not value.err then
    -- A table that is built at once need not grow.
    reply[i] = {waiters, value, call('PTTL', key), revoked_flag(key, value), 0, 0}
  elseif value and not string.find(value.err, 'WRONGTYPE') then
    return value
  else
    reply[i] = {waiters}
  end
  if room <= 0 then break end
end
return reply
