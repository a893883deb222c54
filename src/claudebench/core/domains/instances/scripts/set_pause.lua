-- set_pause: records why an instance is paused, or with an empty reason that it is not.
--
-- flags  allow-oom
-- uses  clock event refuse
-- KEYS  inst
-- ARGV  given_ms actor meta instance reason claims agents
-- `agents` has the paused choices as roles, such as '!codex,!claude:opus,'. See runs_agent in core/ledger/queue.lua.
-- Returns {position}. A call that changes nothing returns the position of the newest event.
local record = redis.call('HMGET', k_inst(instance), 'doc', 'pause', 'claims', 'pausedAgents')
local doc, old_reason, old_claims, old_agents = unpack(record)
if not doc then return refuse(NOT_FOUND, 'there is no such instance', 'instanceId', instance) end
local has_same_scope = claims == old_claims and agents == (old_agents or '')
local is_unchanged = reason == (old_reason or '') and (reason == '' or has_same_scope)
if is_unchanged then return {last_position()} end
if reason == '' then
  redis.call('HDEL', k_inst(instance), 'pause', 'claims', 'pausedAgents')
  return {emit('instance.resumed', instance, cjson.encode({instanceId = instance}))}
end
redis.call('HSET', k_inst(instance), 'pause', reason, 'claims', claims, 'pausedAgents', agents)
return {emit('instance.paused', instance, cjson.encode({instanceId = instance, reason = reason}))}
