-- Removes all other slots of an entry, and the entry if none is left. Returns what is left. It needs holders.lua.
local function keep_slots(field, holder, slots)
  if not holder then return nil end
  local may_stay, kept = {}, {}
  for slot in string.gmatch(slots, '%d+') do may_stay[slot] = true end
  for slot in string.gmatch(holder.slots, '%d+') do kept[#kept + 1] = may_stay[slot] and slot or nil end
  remove(field, holder)
  if not kept[1] then return nil end
  holder.slots = table.concat(kept, ',')
  write(field, holder.head, holder.expiry, holder.total, holder.slots)
  return holder
end
