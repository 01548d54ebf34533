-- The check for revocations (see protocol/stored.rs).

-- A node that refuses a revoked owner answers that the lock has this value.
local REFUSAL = '0000001000000000+0000001000000000 revoked'

-- Whether the owner's acquisition of a lock is revoked. `tokens` is the key of the highest tokens, which shows the
-- prefix of the node's keys. `acquired_at` has 16 digits.
local function is_revoked(tokens, key, owner, acquired_at)
  local prefix, name = '', key
  if tokens ~= 'everlock~tokens' then
    prefix = string.sub(tokens, 1, -#'everlock~tokens' - 1)
    name = string.sub(key, #prefix + 1)
  end
  local revocation = redis.call('GET', prefix .. 'REVOCATION' .. redis.sha1hex(#name .. ' ' .. name .. owner))
  return revocation and acquired_at <= string.sub(revocation, NUMBER_FIELD)
end
