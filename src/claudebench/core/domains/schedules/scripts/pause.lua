-- pause: pauses a schedule, or resumes it at `next_ms`.
--
-- flags  allow-oom
-- uses  presence sweep schedule refuse event
-- KEYS  schedules schedule
-- ARGV  given_ms actor meta name version next_ms read_ms
-- Returns {position}. To pause, `next_ms` is 'inf'. A call that changes nothing returns the position of the newest
-- event. `read_ms` is the time from which `next_ms` was calculated.
if refuse_schedule(name) then return refuse_schedule(name) end
local current = redis.call('ZSCORE', k_schedules, name)
if not current then return refuse(NOT_FOUND, 'there is no schedule ' .. name, 'name', name, 'about', 'schedule') end
if redis.call('HGET', k_schedule(name), 'version') ~= version then
  return refuse(CONFLICT, 'the schedule ' .. name .. ' was replaced meanwhile; repeat the call', 'name', name)
end
local is_paused = current == 'inf'
local should_pause = next_ms == 'inf'
if is_paused == should_pause then return {last_position()} end
miss_due(name)
plan_run(name, next_ms, read_ms)
redis.call('HDEL', k_schedule(name), 'problem')
if should_pause then return {emit('schedule.paused', name, cjson.encode({name = name}))} end
return {emit('schedule.resumed', name, '{"name":"' .. name .. '","nextMs":' .. next_ms .. '}')}
