-- Removes all other permits of an entry, and the entry if none is left. Returns what is left. It needs holders.lua.
local function keep_permits(its_field, holder, allowed)
  if not holder then return nil end
  local may_stay, kept = {}, {}
  for permit in string.gmatch(allowed, '%d+') do may_stay[permit] = true end
  for permit in string.gmatch(holder.permits, '%d+') do kept[#kept + 1] = may_stay[permit] and permit or nil end
  if not kept[1] then
    remove(its_field, holder)
    return nil
  end
  -- The entry itself stays. A key without members would be deleted, and would come back without an expiry.
  for permit in string.gmatch(holder.permits, '%d+') do
    if not may_stay[permit] then call('ZREM', INDEX, permit .. its_field) end
  end
  holder.permits = table.concat(kept, ',')
  write(its_field, holder.head, holder.expiry, holder.total, holder.permits)
  return holder
end
