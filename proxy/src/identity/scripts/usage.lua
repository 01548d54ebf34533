-- Merges usage into a node's: each field keeps its highest value. Returns all fields and values.
-- c:<day> is the sum of all attempts until the end of that day. It replaces earlier sums and the fields
-- c:<day>:<counter> of these days. The index has the records with attempts that were not reported yet.
-- identity/usage.rs describes all fields.
-- KEYS: the record, the index. ARGV: the record's entry in the index, then fields and values.
local function raise(field, value)
  local old = tonumber(redis.call('HGET', KEYS[1], field) or '-1')
  if tonumber(value) > old then redis.call('HSET', KEYS[1], field, value) end
end

-- The day of a field, and whether it is the sum of all days until then.
local function day_of(field)
  local day, rest = string.match(field, '^c:(%d+)(.*)')
  if day and #day <= 7 and (rest == '' or string.sub(rest, 1, 1) == ':') then
    return tonumber(day), rest == ''
  end
end

local function is_original(field)
  return #field == 18 and string.match(field, '^c:%x+$')
end

for at = 2, #ARGV, 2 do raise(ARGV[at], ARGV[at + 1]) end
local all = redis.call('HGETALL', KEYS[1])
local latest, has_originals = -1, false
for at = 1, #all, 2 do
  local day, is_sum = day_of(all[at])
  if is_sum then latest = math.max(latest, day) end
  if is_original(all[at]) then
    raise('u:' .. string.sub(all[at], 3), all[at + 1])
    has_originals = true
  end
end
if has_originals then all = redis.call('HGETALL', KEYS[1]) end

local attempts, reported = 0, 0
for at = 1, #all, 2 do
  local day, is_sum = day_of(all[at])
  if day and (day < latest or (day == latest and not is_sum)) then
    redis.call('HDEL', KEYS[1], all[at])
  elseif string.match(all[at], '^[cu]:') and not is_original(all[at]) then
    attempts = attempts + tonumber(all[at + 1])
  elseif all[at] == 'reported' then
    reported = tonumber(all[at + 1])
  end
end
-- The record of a month is kept for 70 days after its last use.
if string.match(KEYS[1], ':%d+%-%d%d$') then redis.call('PEXPIRE', KEYS[1], '6048000000') end
if attempts > reported then
  redis.call('SADD', KEYS[2], ARGV[1])
else
  redis.call('SREM', KEYS[2], ARGV[1])
end
return all
