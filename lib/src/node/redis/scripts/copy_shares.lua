-- Reads, stores or deletes the entries of a shared lock, for a rebuild.
-- KEYS[1…4]  see holders.lua   KEYS[5]  the marker   ARGV[1]  the operation
-- read     Replies  the time in milliseconds, and the fields and values of the hash
-- store    ARGV[2]  the id of the claim   ARGV[3]  the value of the lock's key   ARGV[4]  its lease in milliseconds
--          ARGV[5]  1 if the entries are replaced   ARGV[6…]  for each, its field, head, lease, total and permits
-- delete   ARGV[2]  the id of the claim   ARGV[3…]  for each entry, its field and the permits that may stay
--          Replies  1 (done) | 0 (the node votes, or another client has taken over)

--include entry.lua
--include holders.lua
local state = state_of_key()
local has_entries = state == 'shared' or state == 'placeholder'
if ARGV[1] == 'read' then
  -- Redis gives a script a flat list, whichever protocol the client uses.
  return {now_ms, has_entries and call('HGETALL', HOLDERS) or {}}
end

local votes_from, claim = string.match(call('GET', KEYS[5]) or '', '^[345] %d+ %d+ %d+ (%d+) (%d+)')
if claim ~= ARGV[2] or clock[1] * 1000000 + clock[2] >= tonumber(votes_from) then return 0 end
if ARGV[1] == 'delete' then
  --include keep_permits.lua
  for i = 3, has_entries and #ARGV or 0, 2 do keep_permits(ARGV[i], read(ARGV[i]), ARGV[i + 1]) end
  if state == 'shared' then settle(last_expiry(), 0) end
  return 1
end

-- Other data of the application stays. It blocks the lock, too.
if state == 'not-a-lock' or state ~= 'free' and call('PTTL', LOCK) < 0 then return 1 end
call('ZADD', TOKENS, 'GT', 1, LOCK)
if ARGV[5] == '1' or not has_entries then call('DEL', HOLDERS, INDEX) end
for i = 6, #ARGV, 5 do
  remove(ARGV[i], read(ARGV[i]))
  write(ARGV[i], ARGV[i + 1], now_ms + ARGV[i + 2], ARGV[i + 3] + 0, ARGV[i + 4])
end
settle(last_expiry(), 0)
if ARGV[3] ~= 'SHARED_VALUE' then call('SET', LOCK, ARGV[3], 'PX', ARGV[4]) end
return 1
