-- Finds some keys with deleted API keys or usage, and those that show the secrets in use, of all global prefixes.
-- ARGV: the cursor of SCAN. Replies: the next cursor, and the name, prefix and kind of each key.
local page = redis.call('SCAN', ARGV[1], 'MATCH', node_pattern .. '*~[aru]*', 'COUNT', 1000)
local found = {}
for _, whole in ipairs(page[2]) do
  local key = string.sub(whole, #node_prefix + 1)
  for _, rest in ipairs({'(revoked):[^:]+', '(usage):[%w_-]+:[%w-]+', '(unreported)', '(accepting):[^:]+'}) do
    local prefix, kind = string.match(key, '^([%w_.-]+)~' .. rest .. '$')
    if prefix then found[#found + 1] = {key, prefix, kind} end
  end
end
return {page[1], found}
