-- The check for cutoffs (see protocol/stored.rs).

-- Whether a round with this sequence number comes too late to count. `tokens` is the key of the highest tokens.
local function is_cut_off(tokens, key, number)
  local cutoff = redis.call('ZSCORE', tokens, 'CUTOFF' .. key)
  return cutoff and tonumber(cutoff) >= tonumber(number)
end
