-- Lets a node vote in format 2, after all of its fences were converted.
-- KEYS[1]  the marker   KEYS[2]  the gate
-- ARGV[1]  the marker that stop.lua has written   ARGV[2]  the marker of format 2
-- Replies  the marker if it is a text now, or an empty text

local marker = redis.pcall('GET', KEYS[1])
if marker ~= ARGV[1] then return type(marker) == 'string' and marker or '' end
-- A full server only lets scripts write that have written before.
redis.call('DEL', KEYS[2])
redis.call('SET', KEYS[1], ARGV[2])
return ARGV[2]
