-- Releases or undoes one entry of a shared lock. This runs for every reader, so it includes no functions.
-- KEYS[1…4]  see holders.lua   ARGV[1]  the field   ARGV[2]  1 if the release is published
-- ARGV[3]  the number of a release, or the head of the entry to undo
-- Replies  released head subscribers | newer head | held ttl value | absent | undone 1 | undone 0

local call, field, number = redis.call, ARGV[1], string.sub(ARGV[3], 1, 16)
local value = redis.pcall('GET', KEYS[1])
if type(value) == 'table' then return value end
local is_shared = value == 'SHARED_VALUE'
local is_placeholder = value and not is_shared and string.find(value, '^0000000000000000%+0000000000000000 ')
local head, own_number, kind, expiry, slots =
  string.match((is_shared or is_placeholder) and call('HGET', KEYS[2], field) or '', '^((%d+)([:+])%x+ )(%d+) %d+ (.*)')
local clock = call('TIME')
local now_ms = clock[1] * 1000 + math.floor(clock[2] / 1000)
if head and expiry + 0 < now_ms then head = nil end
local is_undo = #ARGV[3] > 16
if is_undo and head ~= ARGV[3] then return {'undone', 0} end
if head and own_number > number then return {'newer', head} end

if head then
  call('HDEL', KEYS[2], field)
  local first, others = string.match(slots, '^(%d*)(.*)')
  call('ZREM', KEYS[3], 'e' .. field, 'n' .. field, first .. field)
  if others ~= '' then
    for slot in string.gmatch(others, '%d+') do call('ZREM', KEYS[3], slot .. field) end
  end
  if is_shared then
    local last = call('ZRANGE', KEYS[3], '-1', '-1', 'WITHSCORES')[2] or '0'
    if last + 0 < now_ms then
      call('DEL', KEYS[1], KEYS[2], KEYS[3])
    elseif last + 0 < expiry + 0 then
      call('SET', KEYS[1], value, 'PXAT', last)
    end
  end
end
-- Acquires that arrive later are not fenced, so their clients undo them, and copies are refused.
if not (head and kind == ':') then
  redis.pcall('ZADD', KEYS[4], 'GT', number, KEYS[1], number, 'RELEASED' .. KEYS[1] .. ' ' .. field)
end
if not head and value and not is_shared then return {'held', call('PTTL', KEYS[1]), value} end
-- Without the permission to publish, only the wake-up is lost.
local subscribers = ARGV[2] == '1' and redis.pcall('PUBLISH', 'CHANNEL' .. KEYS[1], number)
if is_undo then return {'undone', 1} end
if head then return {'released', head, type(subscribers) == 'number' and subscribers or -1} end
return {'absent'}
