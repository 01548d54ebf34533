-- Finds some usage records that have counts of release b389d16.
-- ARGV: the cursor of SCAN. Replies: the next cursor, and the prefix, licence and period of each record.
local page = redis.call('SCAN', ARGV[1], 'MATCH', '*~usage:*:total', 'COUNT', 1000)
local found = {}
for _, key in ipairs(page[2]) do
  local record = {string.match(key, '^([^:~]+)~usage:([%w_-]+):(total)$')}
  -- The key may belong to another application. An error has no fields.
  local fields = record[1] and redis.pcall('HGETALL', key) or {}
  for at = 1, #fields, 2 do
    if #fields[at] == 18 and string.match(fields[at], '^c:%x+$') then
      found[#found + 1] = record
      break
    end
  end
end
return {page[1], found}
