-- The usual case of share.lua: a new holder joins others, and the slot that it proposes is free. This has the same
-- result as the rest of that script, with less CPU time. In all other cases, it changes nothing.

do
  local call, index, field, token = redis.call, KEYS[3], ARGV[1], ARGV[4]
  local total, slot, low = string.match(ARGV[5], '^(%d+) 1 1 (%d+) %d+ %d+ 0 (%d+)')
  -- Some requests must go on, to delete entries that have expired and to forget tokens.
  if total and #KEYS == 7 and ARGV[6] == '' and token % 61 > 0 and redis.pcall('GET', KEYS[1]) == 'SHARED_VALUE' then
    -- A reader passes the low slots only if all of them are taken.
    if low ~= '0' and (low == slot or call('ZCOUNT', index, '1', '100') < 100) then slot = low end
    -- The slots beyond this total, and the totals below this slot, are one range of scores.
    local conflicting = string.format('%d', 19999 + slot)
    if call('ZCOUNT', index, slot, slot) == 0 and call('ZCOUNT', index, '(' .. total, conflicting) == 0
      and call('EXISTS', KEYS[6], KEYS[7]) == 0 and not call('HGET', KEYS[2], field)
      and call('ZADD', KEYS[4], 'GT', 'CH', token, KEYS[1]) == 1 then
      local clock, lease = call('TIME'), ARGV[3] + 0
      local text = string.format('%d', clock[1] * 1000 + math.floor(clock[2] / 1000) + lease)
      call('HSET', KEYS[2], field, ARGV[2] .. text .. ' ' .. total .. ' ' .. slot)
      local total_score = string.format('%d', 20000 + total)
      call('ZADD', index, text, 'e' .. field, total_score, 'n' .. field, slot, slot .. field, '-' .. token, 't' .. token)
      if call('PTTL', KEYS[1]) < lease then call('PEXPIRE', KEYS[1], ARGV[3]) end
      if call('PTTL', index) < lease + 1000 then
        call('PEXPIRE', KEYS[2], lease + 2002)
        call('PEXPIRE', index, lease + 2000)
      end
      return {'granted', total + 0, slot, 0}
    end
  end
end
