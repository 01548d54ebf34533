-- Describes all data of a server, one fact on each line, like `lines` in pair.rs.
-- It leaves out what has expired and what only serves searches, but it checks that these agree with the rest. If they
-- don't, a line begins with `broken`.
-- ARGV[1]  the prefix of the node's keys   ARGV[2]  the value of a shared lock
-- Replies  the lines, as one text

local call, sub, match = redis.call, string.sub, string.match
local prefix, lines, clock = ARGV[1], {}, call('TIME')
local now, now_ms = clock[1] * 1000000 + clock[2], clock[1] * 1000 + math.floor(clock[2] / 1000)

local function add(...) lines[#lines + 1] = string.format(...) end

local function check(is_right, problem, key)
  if not is_right then add('broken: %s: %s', key, problem) end
end

local function scores(key)
  local all, list = {}, call('ZRANGE', prefix .. key, 0, -1, 'WITHSCORES')
  for i = 1, #list, 2 do all[list[i]] = tonumber(list[i + 1]) end
  return all
end

local function companion(lock, suffix) return (string.gsub(lock, '^[^:]*', '%0' .. suffix)) end

local function lasts_until(key, expiry) return now_ms + call('PTTL', prefix .. key) >= expiry end

-- The entries of a shared lock and its recent tokens. See holders.lua.
local function add_entries(lock)
  local hash, permits_key = companion(lock, '~holders'), companion(lock, '~slots')
  local fields, index = call('HGETALL', prefix .. hash), scores(permits_key)
  local usual, last = index.usual and index.usual - 40000, 0
  local is_uniform = usual and index[tostring(usual)] == 0
  local function take(member)
    local score = index[member]
    index[member] = nil
    return score
  end
  for i = 1, #fields, 2 do
    local field, head, expiry, total, permits = fields[i], match(fields[i + 1], '^(%S+ )(%d+) (%d+) (.*)')
    if field == 'newest' then
      head, expiry, total, permits, field = match(fields[i + 1], '^(%S+ )(.............)%d+ (%d+) (%d+)(s.*)')
    else
      check(take(expiry .. field) == expiry + 0, 'the index lacks an expiry', lock)
      check((take(field) or (usual or 0) + 20000) == total + 20000, 'the index has another total', lock)
      for permit in string.gmatch(permits, '%d+') do check(take(permit .. field) == permit + 0, 'the index lacks a permit', lock) end
    end
    if head and is_uniform then
      check(total + 0 == usual and (match(permits, '%d+$') or 0) + 0 <= usual, 'an entry is not usual', lock)
    end
    if head and expiry + 0 >= now_ms then
      add('entry %s %s: %s%s %s %s', lock, field, head, expiry, total, permits)
      last = math.max(last, expiry)
    end
  end
  check(last == 0 or lasts_until(hash, last) and lasts_until(permits_key, last), 'its entries end too soon', lock)
  take('usual')
  if is_uniform then take(tostring(usual)) end
  -- An entry that was evicted from the hash stays in the index until it has expired.
  for member, score in pairs(scores(permits_key)) do
    if index[member] and score > 60000 and score < now_ms then
      take(member)
      take(match(member, '^%d+(.*)'))
    end
  end
  for member, score in pairs(index) do
    check(score <= 0 and not tonumber(member), 'the index has the stray member ' .. member, lock)
    if score < 0 and last > 0 then add('%s %s: %d', sub(member, 1, 3) == 'the' and 'base' or 'recent', lock, -score) end
  end
end

local function add_queue(key)
  local beats = string.gsub(key, '~queue', '~beats')
  local expiries = scores(beats)
  for request, ticket in pairs(scores(key)) do
    local expiry = expiries[request] or math.huge
    expiries[request] = nil
    if expiry > now then add('ticket %s %s: %d until %.0f', key, request, ticket, expiry) end
  end
  check(not next(expiries), 'a ticket has an expiry and no place', key)
end

local function add_reservations(key)
  local reservations, latest = scores(key), 0
  for _, expiry in pairs(reservations) do latest = math.max(latest, expiry) end
  for reservation, expiry in pairs(reservations) do
    if expiry >= now_ms then add('reservation %s %s: until %d', key, reservation, expiry) end
    check(expiry >= latest - 3000, 'a reservation had expired when a later one was set', key)
  end
end

local tokens = scores('everlock~tokens')
for member, score in pairs(tokens) do
  -- A score of 1 only names a lock, and the infinite one only changes the encoding of the set.
  if score > 1 and score < math.huge then add('token %s: %d', member, score) end
end
for _, whole in ipairs(call('KEYS', '*')) do
  local key, left = sub(whole, #prefix + 1), call('PTTL', whole)
  check(sub(whole, 1, #prefix) == prefix, 'it lacks the prefix', whole)
  if key == 'everlock~marker' then
    add('marker: %s', call('GET', whole))
  elseif key ~= 'everlock~tokens' and key ~= 'everlock~ping' then
    local kind = match(key, '^[^:~]*~(%a+)')
    -- After an eviction, the release of the last entry can leave the field `newest` in a new hash, until the next holder.
    local is_left = kind == 'holders' and call('HLEN', whole) == 1 and #(call('HGET', whole, 'newest') or '') == 13
    check(left >= 0 or is_left, 'it never expires', key)
    if kind == 'queue' then
      add_queue(key)
    elseif kind == 'beats' then
      check(call('EXISTS', (string.gsub(whole, '~beats', '~queue'))) == 1, 'it has no queue', key)
    elseif kind == 'marks' then
      add_reservations(key)
    elseif kind ~= 'holders' and kind ~= 'slots' then
      local value = call('GET', whole)
      add('key %s: %s until %d', key, value, now_ms + left)
      check(tokens[whole] or kind == 'tombstone' , 'a rebuild would not find it', key)
      if value == ARGV[2] or sub(value, 17, 34) == '+0000000000000000 ' then add_entries(key) end
    end
  end
end
return table.concat(lines, '\n')
