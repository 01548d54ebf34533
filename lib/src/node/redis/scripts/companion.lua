-- Functions for the keys beside a lock (see `Resource::companion`). ARGV[1] is the prefix of the node's keys.

local find, sub, name_at = string.find, string.sub, #ARGV[1] + 1

-- The parts of a lock's key before and after the place of a suffix.
local function around_companion(key)
  local colon = find(key, ':', name_at, true) or #key + 1
  return sub(key, 1, colon - 1), sub(key, colon)
end

-- The key beside a lock that has this suffix.
local function companion(key, suffix)
  local first, rest = around_companion(key)
  return first .. suffix .. rest
end
