-- create: adds a schedule, or replaces one if `replace` is '1'. Its history remains.
--
-- uses  presence sweep schedule refuse event
-- KEYS  schedules schedule
-- ARGV  given_ms actor meta name spec task payload next_ms read_ms replace
-- Returns {position}; fails with LIMIT if there are too many schedules. `read_ms` is the time from which `next_ms` was
-- calculated.
local SCHEDULES_MAX = 1000
local exists = redis.call('ZSCORE', k_schedules, name)
if exists and replace ~= '1' then
  return refuse(CONFLICT, 'the schedule ' .. name .. ' exists; set `replace`, or use another name', 'name', name)
end
if refuse_schedule(name) then return refuse_schedule(name) end
if not exists and redis.call('ZCARD', k_schedules) >= SCHEDULES_MAX then
  return refuse(LIMIT, 'the workspace has too many schedules; delete one first',
    'reason', 'schedules', 'limit', SCHEDULES_MAX)
end
miss_due(name)
plan_run(name, next_ms, read_ms)
local position = emit('schedule.created', name, payload)
redis.call('HDEL', k_schedule(name), 'problem')
redis.call('HSET', k_schedule(name), 'spec', spec, 'task', task, 'createdMs', read_ms, 'createdBy', actor,
  'version', position)
return {position}
