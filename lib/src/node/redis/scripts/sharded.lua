-- In a Redis Cluster, PUBLISH sends a message to every server. SPUBLISH, from Redis 7 on, stays within the slot's shard.
local function publish_in_shard(channel, text)
  local subscribers = redis.pcall('SPUBLISH', channel, text)
  if type(subscribers) == 'number' then return subscribers end
  return redis.pcall('PUBLISH', channel, text)
end
