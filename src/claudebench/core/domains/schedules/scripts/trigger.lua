-- trigger: creates a task of a schedule now. The next run stays the same.
--
-- uses  presence sweep schedule new_task refuse
-- KEYS  schedule
-- ARGV  given_ms actor meta name version overlap task queue_max aging_setting
-- `task` is a `TaskToCreate` (MessagePack). Returns {position, number of the task}; fails with LIMIT if the queue is
-- full, and with CONFLICT if the last task has not finished and `overlap` is 'skip'.
if refuse_schedule(name) then return refuse_schedule(name) end
local stored_version = redis.call('HGET', k_schedule(name), 'version')
if not stored_version then
  return refuse(NOT_FOUND, 'there is no schedule ' .. name, 'name', name, 'about', 'schedule')
end
if stored_version ~= version then
  return refuse(CONFLICT, 'the schedule ' .. name .. ' was replaced meanwhile; repeat the call', 'name', name)
end
if is_busy(name, overlap) then
  local last = 't-' .. redis.call('HGET', k_schedule(name), 'last')
  return refuse(CONFLICT, 'the last task of the schedule has not finished: ' .. last, 'taskId', last)
end
local new = cmsgpack.unpack(task)
local refusal = refuse_tasks({new}, queue_max)
if refusal then return refusal end
return {start_task(name, '', new, aging_setting)}
