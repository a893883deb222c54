-- delete: deletes a schedule with its history. Its tasks remain.
--
-- flags  allow-oom
-- uses  presence sweep schedule refuse event
-- KEYS  schedules schedule schedulehistory
-- ARGV  given_ms actor meta name
-- Returns {position}.
if refuse_schedule(name) then return refuse_schedule(name) end
if redis.call('ZREM', k_schedules, name) == 0 then
  return refuse(NOT_FOUND, 'there is no schedule ' .. name, 'name', name, 'about', 'schedule')
end
redis.call('UNLINK', k_schedule(name), k_schedulehistory(name))
return {emit('schedule.deleted', name, cjson.encode({name = name}))}
