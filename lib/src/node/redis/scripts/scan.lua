-- Lists the next held locks, for a rebuild or a list. Their names are members of the set of tokens.
-- KEYS[1]  the highest token of each lock
-- ARGV[1]  the cursor, 0 at first   ARGV[2]  about how many members to look at   ARGV[4]  a pattern, if any
-- Replies  the next cursor, 0 at the end, and the names of keys that exist

local page = redis.call('ZSCAN', KEYS[1], ARGV[1], 'MATCH', ARGV[4] or '*', 'COUNT', ARGV[2])
local names, held = {}, {}
for i = 1, #page[2], 2 do
  -- The member with an infinite score is no key (see mark.lua), and neither are the records of releases.
  local name = page[2][i]
  if page[2][i + 1] ~= 'inf' and string.find(name, 'RECORD', 1, true) ~= 1 then names[#names + 1] = name end
end
-- Most names belong to released locks, so one command looks at many. A key that the user may not read is an error.
for first = 1, #names, 50 do
  local last = math.min(first + 49, #names)
  local found = redis.call('EXISTS', unpack(names, first, last))
  if found > 0 then
    for i = first, last do
      if found > last - first or redis.call('EXISTS', names[i]) == 1 then held[#held + 1] = names[i] end
    end
  end
end
return {page[1], held}
