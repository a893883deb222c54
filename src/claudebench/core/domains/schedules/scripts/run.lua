-- run: runs a due schedule and moves it on, once. Only the leader can do this.
--
-- uses  term schedule new_task refuse
-- KEYS  schedules schedule
-- ARGV  given_ms actor meta owner term name version run_plan overlap task queue_max aging_setting
-- `run_plan` is a `RunPlan`, and `task` the `TaskToCreate` of its occurrence (both MessagePack).
-- Returns {position, 1}, or {position, 0} if the task cannot be created, for example because the queue is full: the
-- schedule stays due, with one event. Fails with STALE if the occurrence was handled or the schedule was changed.
local plan = cmsgpack.unpack(run_plan)
local holds, refusal = holds_term('leader', owner, term)
if not holds then return refusal end
local next_due = redis.call('ZSCORE', k_schedules, name)
if not next_due or tonumber(next_due) ~= plan.due_ms or redis.call('HGET', k_schedule(name), 'version') ~= version then
  return refuse(STALE, 'the occurrence was handled, or the schedule was changed')
end
if now_ms < (plan.run_ms or plan.due_ms) then return refuse(CONFLICT, 'the schedule is not due') end

local busy = plan.run_ms and is_busy(name, overlap)
local new = cmsgpack.unpack(task)
local task_refusal
if plan.run_ms and not busy then task_refusal = refuse_tasks({new}, queue_max) end
if task_refusal then
  local message = task_refusal[2]
  if redis.call('HGET', k_schedule(name), 'problem') == message then return {last_position(), 0} end
  redis.call('HSET', k_schedule(name), 'problem', message)
  local run = '"scheduledMs":' .. plan.run_ms .. ',"reason":' .. cjson.encode(message)
  return {emit('schedule.blocked', name, record_run(name, 'blocked', run)), 0}
end

plan_run(name, plan.next_ms, now_ms)
redis.call('HDEL', k_schedule(name), 'problem')
local position
if plan.missed_ms then position = miss(name, plan.due_ms, plan.missed_ms) end
if busy then
  local run = '"scheduledMs":' .. plan.run_ms
    .. ',"taskId":"t-' .. redis.call('HGET', k_schedule(name), 'last') .. '"'
  position = emit('schedule.skipped', name, record_run(name, 'skipped', run))
elseif plan.run_ms then
  position = start_task(name, plan.run_ms, new, aging_setting)
end
return {position, 1}
