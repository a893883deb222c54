-- set_pause: records why an instance is paused, or with an empty reason that it is not.
--
-- flags  allow-oom
-- uses  clock event refuse
-- KEYS  inst
-- ARGV  given_ms actor meta instance reason claims
-- Returns {position}. A call that changes nothing returns the position of the newest event.
local doc, old_reason, old_claims = unpack(redis.call('HMGET', k_inst(instance), 'doc', 'pause', 'claims'))
if not doc then return refuse(NOT_FOUND, 'there is no such instance', 'instanceId', instance) end
local is_unchanged = reason == (old_reason or '') and (reason == '' or claims == old_claims)
if is_unchanged then return {last_position()} end
if reason == '' then
  redis.call('HDEL', k_inst(instance), 'pause', 'claims')
  return {emit('instance.resumed', instance, cjson.encode({instanceId = instance}))}
end
redis.call('HSET', k_inst(instance), 'pause', reason, 'claims', claims)
return {emit('instance.paused', instance, cjson.encode({instanceId = instance, reason = reason}))}
