-- The usual case of share.lua: a new holder asks for one permit, which is free, and all others have its total. This has
-- the same result as the rest of that script, with less CPU time. In all other cases, it changes no entry.

if not ARGV[8] then
  local call, sub, KEYS, ARGV = redis.call, string.sub, KEYS, ARGV
  local lock, holders, index, field, total, permit = KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[5], ARGV[6]
  -- One command looks at three keys. The count is above 1 if there are reservations or KEYS[7], and else 1 if the
  -- hash exists.
  local found = call('EXISTS', holders, KEYS[6], KEYS[6], KEYS[7], KEYS[7])
  local value, is_granted = found > 1 or redis.pcall('GET', lock), false
  local newest, terms
  if value == 'SHARED_VALUE' and found == 1 then
    newest = call('HGET', holders, 'newest')
    if newest and #newest > HEAD_LENGTH then
      --include newest.lua
      newest = nil
    end
    terms = ' ' .. total .. ' ' .. permit
    is_granted = (newest and sub(newest, 14) == terms or call('ZRANK', index, total) and call('ZCOUNT', index, permit, permit) == 0)
      and not call('HGET', holders, field) and call('ZADD', KEYS[4], 'GT', 'CH', ARGV[4], lock) == 1
  elseif not value then
    -- The first holder: see `begin` and `unify` in holders.lua.
    local floor = call('ZSCORE', KEYS[4], lock) or 0
    local base = floor - floor % 64 + 63
    is_granted = ARGV[4] + 0 > base
    terms = ' ' .. total .. ' ' .. permit
    if is_granted then
      call('ZADD', KEYS[4], ARGV[4], lock)
      call('DEL', holders, index)
      call('ZADD', index, string.format('-%d', base), 'BASE_MEMBER', '0', total, string.format('%d', 40000 + total), 'usual')
    end
  end
  if is_granted then
    local clock, lease = call('TIME'), ARGV[3] + 0
    local expiry = string.format('%d', clock[1] * 1000 + clock[2] / 1000 + lease)
    local last = newest and sub(newest, 1, 13)
    local is_newest = last and #expiry == 13 and expiry > last
    if is_newest then
      call('HSET', holders, 'newest', ARGV[2] .. expiry .. last .. terms .. field)
    else
      call('HSET', holders, field, ARGV[2] .. expiry .. terms)
      call('ZADD', index, expiry, expiry .. field, permit, permit .. field)
      if newest then call('HDEL', holders, 'newest') end
    end
    if not value then
      call('SET', lock, 'SHARED_VALUE', 'PXAT', expiry)
    elseif is_newest or call('PTTL', lock) < lease then
      call('PEXPIRE', lock, ARGV[3])
    else
      return permit
    end
    if not value or call('PTTL', index) < lease + 1000 then
      local life = string.format('%d', lease + 2000)
      call('PEXPIRE', index, life)
      call('PEXPIRE', holders, life)
    end
    return permit
  end
end
