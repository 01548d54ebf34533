-- Reads a tombstone (see protocol/healing/rebuild/tombstone.rs).

-- The sequence number up to which a holder has released a lock, in 16 digits, or an empty text. `tokens` is the key of
-- the highest tokens. `holder` is the field of an entry, or `w` and the owner.
local function released_up_to(tokens, key, holder)
  local prefix = string.sub(tokens, 1, -#'everlock~tokens' - 1)
  local name = string.sub(key, #prefix + 1)
  return string.sub(redis.call('GET', prefix .. 'TOMBSTONE_KEY' .. redis.sha1hex(#name .. ' ' .. name .. holder)) or '', NUMBER_FIELD)
end
