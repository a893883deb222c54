-- unregister: deletes an instance and releases its tasks.
--
-- flags  allow-oom
-- uses  sweep attempts event refuse instance_extension
-- KEYS  inst held alive offline
-- ARGV  given_ms actor meta instance died
-- Returns {position, n, ...} with the released tasks.
local HELD_MAX = 1000
if redis.call('EXISTS', k_inst(instance)) == 0 then
  return refuse(NOT_FOUND, 'there is no such instance', 'instanceId', instance)
end
local reply = {''}
local released = {}
for _, n in ipairs(redis.call('ZRANGE', k_held(instance), 0, HELD_MAX - 1)) do
  local t = load_task(n)
  if died == '1' then lose_task(t, 'owner died') else give_back(t, 'owner left') end
  if is_free(t) then
    reply[#reply + 1] = t.n
    released[#released + 1] = '"t-' .. t.n .. '"'
  end
end
if died == '1' and redis.call('HEXISTS', k_inst(instance), 'offline') == 0 then
  emit('instance.offline', instance,
    '{"instanceId":"' .. instance .. '","released":[' .. table.concat(released, ',') .. ']}')
end
redis.call('DEL', k_inst(instance))
redis.call('ZREM', k_alive, instance)
redis.call('ZREM', k_offline, instance)
after_instance_ended(instance, died == '1')
reply[1] = emit('instance.unregistered', instance, cjson.encode({instanceId = instance}))
return reply
