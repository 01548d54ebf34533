-- The short path of holder.lua for a renewal: the entry is pinned already, and alone on its one permit. All entries have its
-- total, and none has expired. In all other cases, this changes nothing.

if ARGV[1] == 'extend' and not ARGV[6] and redis.pcall('GET', KEYS[1]) == 'SHARED_VALUE' then
  local call, format = redis.call, string.format
  local lock, holders, index, tokens, field, number = KEYS[1], KEYS[2], KEYS[3], KEYS[4], ARGV[2], ARGV[3]
  local own = not call('HGET', holders, 'newest') and call('HGET', holders, field) or ''
  local before, total, permit = own:match('^(%d+) (%d+) (%d+)$', OWNER_AT)
  local clock, acquired_at = call('TIME'), own:sub(ACQUIRED_AT_FIELD)
  local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
  local ends = now + ARGV[5]
  if permit and own:sub(KIND_AT, KIND_AT) == '+' and acquired_at <= ARGV[4] and own:sub(NUMBER_FIELD) <= number
    and before + 0 >= now and before + 0 <= ends and permit + 0 <= total + 0 and call('ZRANK', index, total)
    and table.concat(call('ZRANGEBYSCORE', index, permit, permit)) == permit .. field
    and call('ZCOUNT', index, '60000', format('(%d', now)) == 0
    and not is_revoked(tokens, lock, field:sub(2), acquired_at) and not is_cut_off(tokens, lock, number) then
    local last, expiry = tonumber(call('ZRANGE', index, '-1', '-1')[1]:match('^%d+')) or 0, format('%d', ends)
    -- This write comes first, since a full server allows it, and then all others.
    call('ZREM', index, before .. field)
    call('ZADD', index, expiry, expiry .. field)
    call('HSET', holders, field, number .. '+' .. acquired_at .. ' ' .. expiry .. ' ' .. total .. ' ' .. permit)
    -- See `settle` in holders.lua.
    call('SET', lock, 'SHARED_VALUE', 'PXAT', last > ends and format('%d', last) or expiry)
    if ends - ends % 1000 > last then
      local life = format('%d', ends - ends % 1000 + 1002 - now)
      call('PEXPIRE', holders, life)
      call('PEXPIRE', index, life)
    end
    call('ZADD', tokens, 'GT', number, lock)
    return {'extended', ends - now, own:sub(HEAD_FIELD), total + 0, permit}
  end
end
