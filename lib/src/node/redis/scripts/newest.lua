-- Deletes the field `newest` (see holders.lua), whose value is in the variable of that name. If it has an entry, that
-- becomes an ordinary one. This is no function, since Lua would create that in each call.

do
  -- This write comes first, since a full server allows it, and then all others.
  call('HDEL', KEYS[2], 'newest')
  local head, expiry, its_total, its_permit, its_field = string.match(newest, '^(%S+ )(.............)%d+ (%d+) (%d+)(s.*)')
  if head then
    call('HSET', KEYS[2], its_field, head .. expiry .. ' ' .. its_total .. ' ' .. its_permit)
    call('ZADD', KEYS[3], expiry, expiry .. its_field, its_permit, its_permit .. its_field)
  end
end
