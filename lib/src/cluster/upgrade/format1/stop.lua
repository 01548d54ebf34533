-- Stops a node of format 1 from voting: replaces the hash of its marker with a text that has the same fields.
-- KEYS[1]  the marker   KEYS[2]  the gate, which is a copy of it
-- ARGV[1]  the first line of the text   ARGV[2]  the cluster that the node must belong to
-- Replies  the marker if it is a text now, or an empty text

if redis.pcall('HGET', KEYS[1], 'cluster') == ARGV[2] then
  local text = ARGV[1] .. table.concat(redis.call('HGETALL', KEYS[1]), '\n')
  -- This comes first, since a full server only lets scripts write that have written before.
  redis.call('DEL', KEYS[2])
  redis.call('SET', KEYS[1], text)
end
local marker = redis.pcall('GET', KEYS[1])
return type(marker) == 'string' and marker or ''
