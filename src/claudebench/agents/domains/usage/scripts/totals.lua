-- totals: returns the counts of a day, of a member on that day, and of a task.
--
-- flags  allow-oom
-- KEYS  usage
-- ARGV  day member task
-- Returns {day, member, task}, each as MessagePack or ''.
local function read(scope, field) return redis.call('HGET', k_usage(scope), field) or '' end
return {read(day, '*'), read(day, '=' .. member), read(task, '*')}
