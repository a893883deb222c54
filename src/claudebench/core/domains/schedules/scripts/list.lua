-- list: returns all schedules, the next one to run first.
--
-- uses  clock schedule
-- KEYS  schedules
-- ARGV  given_ms
-- Returns {now_ms, {field, ...}, ...}; the fields are defined by schedule_row. There are at most 1,000 schedules.
local reply = {now_ms}
local stored = redis.call('ZRANGE', k_schedules, 0, -1, 'WITHSCORES')
for at = 1, #stored, 2 do reply[#reply + 1] = schedule_row(stored[at], stored[at + 1]) end
return reply
