-- The head of each script. It refuses a node whose marker has a newer format, or is being upgraded to one.
do
  local marker = redis.pcall('GET', 'everlock~marker')
  if type(marker) == 'string' then
    local from = string.match(marker, '^upgrading (%d+)')
    local format = from and from + 1 or tonumber(string.match(marker, '^%d+') or 0)
    if format > FORMAT then return redis.error_reply('ERR the node has a newer format') end
  end
end
