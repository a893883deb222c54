-- presence: treats every command with an instance id as a heartbeat of this instance.
-- when  actor ~= '' and actor ~= shared.present_actor
-- needs  clock event
-- KEYS  alive offline inst
--
-- It moves the deadline of a registered actor. An offline one comes back online with a new incarnation.
local record = redis.call('HMGET', k_inst(actor), 'deadAfterMs', 'offline')
local dead_after_ms = record[1]
local offline_since = record[2]
if dead_after_ms then
  redis.call('ZADD', k_alive, now_ms + dead_after_ms, actor)
  shared.present_actor = actor
end
if offline_since then
  redis.call('HDEL', k_inst(actor), 'offline')
  redis.call('ZREM', k_offline, actor)
  local incarnation = redis.call('HINCRBY', k_inst(actor), 'incarnation', 1)
  emit('instance.online', actor, cjson.encode({instanceId = actor, incarnation = incarnation}))
end
