-- Converts fences of format 1, and the locks that are held under their grants.
-- A fence is: the highest token and the grant's token, 16 digits each; the owner's length, 3 digits; the owner.
-- KEYS[1]  the marker   KEYS[2]  the gate   KEYS[3]  the highest token of each lock
-- KEYS[4…]  each fence and its lock
-- ARGV[1]  the marker that stop.lua has written, or empty to count only   ARGV[2]  the highest token that can have counted
-- Replies  the numbers of fences and of held locks, and the highest token up to ARGV[2]

local writes = ARGV[1] ~= ''
if writes then
  -- Another upgrade has finished, or the node has lost its data.
  if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return {0, 0, 0} end
  -- A full server only lets scripts write that have written before.
  redis.call('DEL', KEYS[2])
end

local fences, locks, highest = 0, 0, 0
for at = 4, #KEYS, 2 do
  local key, fence = KEYS[at + 1], redis.pcall('GET', KEYS[at])
  -- Keys of other applications may have other types and values.
  if type(fence) == 'table' and not string.find(fence.err, 'WRONGTYPE') then return fence end
  local floor, token, length, rest
  if type(fence) == 'string' then
    floor, token, length, rest = string.match(fence, '^(%d+) (%d+) (%d%d%d) (.*)')
  end
  if floor and #floor == 16 and #token == 16 then
    local owner = string.sub(rest, 1, tonumber(length))
    local is_held = owner ~= '' and redis.pcall('GET', key) == owner
    fences, locks = fences + 1, locks + (is_held and 1 or 0)
    if floor + 0 <= ARGV[2] + 0 then highest = math.max(highest, floor + 0) end
    if writes then
      redis.call('ZADD', KEYS[3], 'GT', floor, key)
      -- The entry is pinned, so no undo deletes it. See protocol/stored.rs.
      if is_held then redis.call('SET', key, token .. '+' .. token .. ' ' .. owner, 'KEEPTTL') end
      -- This comes last, since a script that fails keeps its earlier writes.
      redis.call('DEL', KEYS[at])
    end
  end
end
return {fences, locks, highest}
