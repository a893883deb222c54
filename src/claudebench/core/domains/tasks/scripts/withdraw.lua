-- withdraw: returns tasks that the scheduler reserved to their queues, because workers now pull them.
--
-- flags  allow-oom
-- uses  presence sweep queue ownership event
-- KEYS  placed
-- ARGV  given_ms actor meta
-- Returns the number of tasks that another call must return. It does nothing while a leader reserves tasks.
local TASKS_MAX = 100
if scheduler() ~= 'distributed' then return 0 end
for _, n in ipairs(redis.call('ZRANGE', k_placed, 0, TASKS_MAX - 1)) do
  local t = load_task(n)
  local last_holder = t.owner
  withdraw(t, '')
  emit('task.released', 't-' .. n,
    '{' .. task_fields(t) .. ',"from":"' .. last_holder .. '","reason":"scheduler switched"}')
end
return redis.call('ZCARD', k_placed)
