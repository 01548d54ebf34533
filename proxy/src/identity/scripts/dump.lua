-- Reads a key that find.lua has found. Deleted API keys are read in pages, and other keys whole.
-- KEYS: the key. ARGV: its kind, the first index, the most members.
-- Replies: the time until it expires, and its members with their values. Members of sets have the value 0.
local members
if ARGV[1] == 'usage' then
  members = redis.pcall('HGETALL', KEYS[1])
elseif ARGV[1] == 'revoked' then
  members = redis.pcall('ZRANGE', KEYS[1], ARGV[2], ARGV[2] + ARGV[3] - 1)
else
  members = redis.pcall('SRANDMEMBER', KEYS[1], 1000000)
end
-- A key of another type belongs to another application. An error has no members.
if members.err and not string.find(members.err, 'WRONGTYPE') then return members end
local all = {}
for at = 1, #members, ARGV[1] == 'usage' and 2 or 1 do
  local value = ARGV[1] == 'usage' and members[at + 1] or '0'
  if string.match(value, '^%d+$') then
    all[#all + 1] = members[at]
    all[#all + 1] = value
  end
end
return {redis.call('PTTL', KEYS[1]), all}
