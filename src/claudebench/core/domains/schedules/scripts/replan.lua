-- replan: replaces the next runs of several schedules after the clock was set back.
--
-- KEYS  schedules meta
-- ARGV  planned_ms read_ms ...
-- The further arguments are name, former and new time of the next run, for each schedule. One that was changed
-- meanwhile stays as it is. `read_ms` is the time from which the new ones were calculated. If `planned_ms` is no longer
-- the newest time from which a run was planned, another server has replaced them. Returns the number of replaced times.
if tonumber(redis.call('HGET', k_meta, 'schedulesMs')) ~= tonumber(planned_ms) then return 0 end
local count = 0
for at = 3, #ARGV, 3 do
  local name = ARGV[at]
  local old_ms = ARGV[at + 1]
  local new_ms = ARGV[at + 2]
  if redis.call('ZSCORE', k_schedules, name) == old_ms then
    count = count + redis.call('ZADD', k_schedules, 'CH', new_ms, name)
  end
end
redis.call('HSET', k_meta, 'schedulesMs', read_ms)
return count
