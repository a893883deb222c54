-- unregister: deletes an instance and releases its tasks.
--
-- flags  allow-oom
-- uses  sweep attempts path_leases event refuse
-- KEYS  inst held alive offline
-- ARGV  given_ms actor meta instance
-- Returns {position, n, ...} with the released tasks.
local HELD_MAX = 1000
if redis.call('EXISTS', k_inst(instance)) == 0 then
  return refuse(NOT_FOUND, 'there is no such instance', 'instanceId', instance)
end
local reply = {''}
for _, n in ipairs(redis.call('ZRANGE', k_held(instance), 0, HELD_MAX - 1)) do
  local t = load_task(n)
  give_back(t, 'owner left')
  if is_free(t) then reply[#reply + 1] = t.n end
end
redis.call('DEL', k_inst(instance))
redis.call('ZREM', k_alive, instance)
redis.call('ZREM', k_offline, instance)
release_all_paths(instance, 'session ended')
reply[1] = emit('instance.unregistered', instance, cjson.encode({instanceId = instance}))
return reply
