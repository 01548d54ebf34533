-- Functions for the value of a lock's key (see protocol/stored.rs):
--
--   1797546840123456:ca11ed0123456789 owner    an unpinned value: its sequence number and its request
--   1797546850123456+1797546840123456 owner    a pinned value: its number and its `acquired_at`
--
-- Lua creates each function in each call. So the scripts for releases and undos, and the short paths of others, read
-- these fields by their positions, which scripts.rs defines.

-- Single fields. These functions don't check the form of the value.
local function number_in(value) return string.sub(value, NUMBER_FIELD) end
local function acquired_at_in(value) return string.sub(value, KIND_AT, KIND_AT) == '+' and string.sub(value, ACQUIRED_AT_FIELD) or number_in(value) end
local function owner_in(value) return string.sub(value, OWNER_AT) end

-- The fields of a value; nil if another client wrote it.
local function entry(value)
  local number, kind, second, owner = string.match(value, '^(%d+)([:+])(%x+) (.*)')
  if not number or #number ~= NUMBER_LENGTH or #second ~= NUMBER_LENGTH then return nil end
  local is_pinned = kind == '+'
  return {
    number = number,
    request = not is_pinned and second,
    acquired_at = is_pinned and second or number,
    owner = owner,
  }
end

-- The value after a repeated request or an extension with this sequence number.
local function pinned_at(lock, number)
  return (lock.number > number and lock.number or number) .. '+' .. lock.acquired_at .. ' ' .. lock.owner
end

-- The `acquired_at` of a placeholder.
local PLACEHOLDER = '0000000000000000'

-- The value of a placeholder's next owner, once the other leases have ended (see protocol/stored.rs).
local function next_owner_of(placeholder, key)
  local time, value = string.match(placeholder.owner, 'NEXT_OWNER_PATTERN')
  return time and redis.call('PTTL', key) < tonumber(time) and value
end
