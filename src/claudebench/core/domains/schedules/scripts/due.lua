-- due: returns the schedules that are due.
--
-- uses  clock
-- KEYS  schedules schedule meta
-- ARGV  given_ms
-- Returns {now_ms, time of the last change of a schedule, time of the next run or -1, name, problem, ...}; the next run
-- is taken from any schedule, due or not. There are at most 1,000 schedules.
local lowest_score = redis.call('ZRANGE', k_schedules, 0, 0, 'WITHSCORES')[2] -- 'inf' for a paused schedule
local next_ms = -1
if lowest_score and lowest_score ~= 'inf' then next_ms = tonumber(lowest_score) end
local planned_ms = tonumber(redis.call('HGET', k_meta, 'schedulesMs') or 0)
local reply = {now_ms, planned_ms, next_ms}
for _, name in ipairs(redis.call('ZRANGEBYSCORE', k_schedules, '-inf', now_ms)) do
  reply[#reply + 1] = name
  reply[#reply + 1] = redis.call('HGET', k_schedule(name), 'problem') or ''
end
return reply
