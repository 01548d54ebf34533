-- Removes all other slots of an entry, and the entry if none is left. Returns what is left. It needs holders.lua.
local function keep_slots(its_field, holder, allowed)
  if not holder then return nil end
  local may_stay, kept = {}, {}
  for slot in string.gmatch(allowed, '%d+') do may_stay[slot] = true end
  for slot in string.gmatch(holder.slots, '%d+') do kept[#kept + 1] = may_stay[slot] and slot or nil end
  if not kept[1] then
    remove(its_field, holder)
    return nil
  end
  -- The entry itself stays. A key without members would be deleted, and would come back without an expiry.
  for slot in string.gmatch(holder.slots, '%d+') do
    if not may_stay[slot] then call('ZREM', INDEX, slot .. its_field) end
  end
  holder.slots = table.concat(kept, ',')
  write(its_field, holder.head, holder.expiry, holder.total, holder.slots)
  return holder
end
