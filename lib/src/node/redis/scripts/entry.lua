-- Functions for the value of a lock's key (see core/stored/entry.rs). Scripts that call them begin with this file.

-- The fields of a value; nil if another client wrote it.
local function entry(value)
  local number, kind, second, owner = string.match(value, '^(%d+)([:+])(%x+) (.*)')
  if not number or #number ~= 16 or #second ~= 16 then return nil end
  local is_held = kind == '+'
  return {
    number = number,
    request = not is_held and second,
    since = is_held and second or number,
    owner = owner,
  }
end

-- The value after a repeated request or an extension with this number.
local function held_at(lock, number)
  return (lock.number > number and lock.number or number) .. '+' .. lock.since .. ' ' .. lock.owner
end
