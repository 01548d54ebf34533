-- The key beside a lock that has this suffix (see `Resource::companion`). ARGV[1] is the prefix of the node's keys.
local function companion(key, suffix)
  local colon = string.find(key, ':', #ARGV[1] + 1, true) or #key + 1
  return string.sub(key, 1, colon - 1) .. suffix .. string.sub(key, colon)
end
