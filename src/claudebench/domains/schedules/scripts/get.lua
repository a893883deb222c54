-- get: returns a schedule with its task and its history.
--
-- uses  clock schedule refuse
-- KEYS  schedules schedule schedulehistory
-- ARGV  given_ms name
-- Returns {now_ms, task, {field, ...}, {JSON, ...}}; the fields are defined by schedule_row, the newest entry comes
-- first.
local next_ms = redis.call('ZSCORE', k_schedules, name)
if not next_ms then return refuse(NOT_FOUND, 'there is no schedule ' .. name, 'name', name) end
local task = redis.call('HGET', k_schedule(name), 'task')
return {now_ms, task, schedule_row(name, next_ms), redis.call('LRANGE', k_schedulehistory(name), 0, -1)}
