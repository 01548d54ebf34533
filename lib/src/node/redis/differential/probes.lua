-- Runs a script with probes (see mutation.rs), and counts the call for each mutant that would have behaved differently,
-- in the hash `differing` in database 1.

local differing = {}

-- A call, which a mutant removes or changes.
local function probe(mutant, ...)
  differing[mutant] = true
  return ...
end

-- A comparison. Its negation always differs, and the next mutant only for equal values.
local function probe_comparison(mutant, sign, one, other)
  differing[mutant] = true
  if sign == '==' then return one == other end
  if sign == '~=' then return one ~= other end
  if one == other then differing[mutant + 1] = true end
  if sign == '<' then return one < other end
  if sign == '<=' then return one <= other end
  if sign == '>' then return one > other end
  return one >= other
end

local function script()
  return probe, probe_comparison --the script
end

local reply = script()
redis.call('SELECT', 1)
-- A full server only lets scripts write that have written before.
redis.call('DEL', 'nothing')
for mutant in pairs(differing) do redis.call('HINCRBY', 'differing', mutant, 1) end
return reply
