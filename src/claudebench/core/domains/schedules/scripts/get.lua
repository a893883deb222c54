-- get: returns a schedule with its task and its history.
--
-- uses  clock schedule refuse
-- KEYS  schedules schedule schedulehistory retrypolicies
-- ARGV  given_ms name
-- Returns {now_ms, task, {field, ...}, {JSON, ...}, the retry policy of the task's type}; the fields are defined by
-- schedule_row, and the newest entry comes first.
local next_ms = redis.call('ZSCORE', k_schedules, name)
if not next_ms then return refuse(NOT_FOUND, 'there is no schedule ' .. name, 'name', name, 'about', 'schedule') end
local task, spec = unpack(redis.call('HMGET', k_schedule(name), 'task', 'spec'))
local task_type = cjson.decode(task).type
local member = cjson.decode(spec).member or ''
local policy = task_type and redis.call('HGET', k_retrypolicies(member), task_type)
return {now_ms, task, schedule_row(name, next_ms), redis.call('LRANGE', k_schedulehistory(name), 0, -1), policy or '{}'}
