-- assign: reserves a pending task for an instance, which must still claim it.
-- Assessment: ASSIGN_TASK_WITH_LOAD_BALANCING
--
-- flags  allow-oom
-- uses  presence sweep queue ownership refuse task_extension
-- KEYS  reserved wake
-- ARGV  given_ms actor meta n instance
-- Returns {position, epoch, now_ms}.
local t = load_task(n)
local limits = capabilities(instance)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if not limits then return refuse(NOT_FOUND, 'there is no such instance', 'instanceId', instance) end
if limits.offline then return refuse(CONFLICT, 'the instance is offline', 'instanceId', instance) end
if is_taken(t, '') then
  return refuse(CONFLICT, 'the task is already assigned to ' .. t.owner, 'assignedTo', t.owner)
end
if t.status ~= 'pending' then return refuse(CONFLICT, 'the task is ' .. t.status, 'status', t.status) end
if t.options.is_asking then return refuse_asking(t) end
if t.waiting > 0 then return refuse(CONFLICT, 'the task waits for other tasks', 'waitsFor', t.waiting) end
if t.options.run_at_ms then return refuse(CONFLICT, 'the task is delayed', 'runAtMs', t.options.run_at_ms) end
local refusal = not_covered(limits, t.sig)
if refusal then return refusal end
if t.owner ~= instance and not has_room(instance, limits) then
  return refuse(LIMIT, 'the instance has reached its capacity', 'reason', 'capacity', 'limit', limits.capacity)
end

withdraw(t, '')
remove_ready(t)
own_task(t, instance)
redis.call('ZADD', k_reserved(instance), rank(t), t.n)
store_task(t)
redis.pcall('PUBLISH', k_wake, 'instance ' .. instance)
return {emit('task.assigned', 't-' .. t.n, '{' .. task_fields(t) .. '}'), t.epoch, now_ms}
