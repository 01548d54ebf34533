-- Sets a cutoff, or deletes the stale values that are in a holder's way (see protocol/stored.rs).
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker   ARGV[1]  the operation   ARGV[2]  the holder's field
-- ARGV[3]  the head of a pinned entry, whose sequence number is the cutoff
-- ARGV[4], ARGV[5]  the total and the permits, unless the holder has the whole lock
-- cut-off  Replies  cut-off | absent (the node lacks the holder's lock, or does not take this cutoff)
-- lacking  The same, but sets the cutoff only if the field's owner has nothing of the lock.
-- overtake The number is the token of a grant. Deletes only the key of an attempt with no higher token.
-- delete   Both reply  undone 1 (something has changed) | undone 0
--          A reader or a permit gets `exists` for another owner's writer, which stays (protocol/healing.rs).

--include entry.lua
--include released.lua
--include holders.lua
--include keep_permits.lua
local field, head, total, permits = ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5]
local owner, cutoff = sub(field, 2), number_in(head)
local state, value = state_of_key()
if state == 'not-a-lock' then return value end
local lock = value and entry(value)
local lead = string.match(call('GET', KEYS[5]) or '', '^[345] %d+ (%d+)')
-- The lead shows how far this node's clock is behind the others.
local age = lead and clock[1] * 1000000 + clock[2] + (lead - TOKEN_LEAD) * 1000 - cutoff
local is_timely = age and age >= -MOST_AHEAD * 1000 and age <= GREATEST_AGE * 1000
if state == 'shared' or state == 'placeholder' then remove_expired() end

local is_wanted, highest = {}, 0
for _, permit in ipairs(numbers_of(permits or '')) do is_wanted[permit], highest = true, permit end

local function has_entry()
  local own = state == 'shared' and read(field)
  if not own then return false end
  local lacking = #numbers_of(permits)
  for _, permit in ipairs(numbers_of(own.permits)) do lacking = lacking - (is_wanted[permit] and 1 or 0) end
  return lacking == 0 and not conflicts(field, total, permits, own)
end

local function lacks_owner()
  if state == 'shared' then return not (read('s' .. owner) or read('x' .. owner)) end
  return state == 'free' or state == 'exclusive' and lock and lock.owner ~= owner and lock.owner ~= 'FINISHED' .. owner
end

if ARGV[1] == 'cut-off' or ARGV[1] == 'lacking' then
  local is_due = total and has_entry() or not total and lock and lock.owner == owner
  if ARGV[1] == 'lacking' then is_due = lacks_owner() end
  if not (is_timely and is_due) then return {'absent'} end
  call('ZADD', TOKENS, 'GT', cutoff, LOCK, cutoff, 'CUTOFF' .. LOCK)
  return {'cut-off'}
end

-- The value of another Redlock client is no entry. That client ignores cutoffs.
if not (is_timely and lock) then return {'undone', 0} end
if ARGV[1] == 'overtake' then
  -- The node does not know the token of a value that a rebuild has copied.
  if not lock.request or sub(lock.request, 1, 6) == 'COPY_TAG' then return {'undone', 0} end
end
local shares_lock = total and total > 0
if state == 'exclusive' then
  -- The holder of an entry may have left its own key, on a node that has missed its downgrade.
  local stays = lock.owner == owner and not total or lock.owner == 'FINISHED' .. owner
  if lock.number > cutoff or stays then return {'undone', 0} end
  if shares_lock and lock.owner ~= owner then return {'exists'} end
  return {'undone', call('DEL', LOCK)}
end

local changed, has_writer = 0, false
-- Takes from an entry only what conflicts with the holder's. Its owner may hold the rest.
local function trim(other)
  local is_own = sub(other, 2) == owner and (other == field or (total or 0) == 0)
  local holder = not is_own and read(other)
  if not holder or holder.number > cutoff then return end
  if shares_lock and holder.total == 0 and sub(other, 2) ~= owner then
    has_writer = true
    return
  end
  local numbers, kept = numbers_of(holder.permits), {}
  for _, permit in ipairs(numbers) do
    if total and permit <= total and not is_wanted[permit] then kept[#kept + 1] = permit end
  end
  if kept[1] and #kept == #numbers and holder.total >= highest then return end
  holder.total, changed = math.max(holder.total, highest), 1
  keep_permits(other, holder, table.concat(kept, ','))
end
local function trim_all(from, to)
  for _, member in ipairs(call('ZRANGEBYSCORE', INDEX, from, to)) do trim(string.match(member, '^%d+(.*)')) end
end
if shares_lock and is_uniform(total, permits) then
  for permit in string.gmatch(permits, '%d+') do trim_all(permit, permit) end
else
  trim_all(EXPIRIES, '+inf')
end

if state == 'shared' then
  if changed == 1 then settle(last_expiry(), 0) end
elseif lock.number <= cutoff and total then
  settle(last_expiry(), 0)
  changed = 1
elseif lock.number <= cutoff and last_expiry() == 0 then
  -- The placeholder may stand for the holder, so that gets it. Like a copy, this must not follow a release.
  if released_up_to(TOKENS, LOCK, 'w' .. owner) < acquired_at_in(head) then
    call('DEL', HOLDERS, INDEX)
    call('SET', LOCK, head .. owner, 'KEEPTTL')
    changed = 1
  end
end
return has_writer and {'exists'} or {'undone', changed}
