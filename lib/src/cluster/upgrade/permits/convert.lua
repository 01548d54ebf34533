-- Gives the permits of format 2 of one name their entries, and then says so in their sign (see protocol/stored.rs).
-- KEYS[1…4]  see holders.lua   KEYS[5]  the sign
-- ARGV[1]  mark, or empty if the sign must stay as it is   ARGV[2]  the lease in milliseconds
-- ARGV[3…]  for each permit, the field and the head of its entry, its total and its number
-- Replies  1 if the node refuses nothing because of the sign, or else 0
--include entry.lua
--include released.lua
--include holders.lua
--include unconverted.lua

local sign = call('GET', KEYS[5])
if sign and not is_unconverted(sign) then return 1 end
-- A full server only lets scripts write that have written before.
call('ZREM', INDEX, '')
-- The clock and the lease are both rounded down.
local expiry = now_ms + ARGV[2] + 1

-- Whether the permit has an entry now, or needs none.
local function convert(field, head, total, permit)
  if released_up_to(TOKENS, LOCK, field) >= number_in(head) then return true end
  local state = state_of_key()
  if state == 'free' then begin() elseif state == 'shared' then remove_expired() else return false end
  local own = read(field)
  if own and own.permits ~= permit or conflicts(field, total, permit, own) then return false end
  write(field, own and own.head or head, math.max(expiry, own and own.expiry or 0), own and own.total or total, permit, own)
  settle(last_expiry(), 0)
  return true
end

local is_complete = true
for at = 3, #ARGV, 4 do is_complete = convert(ARGV[at], ARGV[at + 1], ARGV[at + 2] + 0, ARGV[at + 3]) and is_complete end
if not sign then return 1 end
local lock = is_complete and ARGV[1] == 'mark' and entry(sign)
if not lock then return 0 end
call('SET', KEYS[5], 'CONVERTED+' .. lock.acquired_at .. ' ' .. lock.owner, 'KEEPTTL')
return 1
