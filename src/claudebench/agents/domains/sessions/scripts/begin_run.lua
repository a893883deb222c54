-- begin_run: replaces a task's record of the last run by an empty one. Safe to repeat until the program starts.
--
-- flags  allow-oom
-- uses  runs refuse
-- ARGV  given_ms member n epoch needs_report ends_at_report
-- The last two are 1 or ''. Returns 1.
local t = running_task(n, epoch)
if not t then return refuse(STALE, 'the task was cancelled or has another worker') end
if member_of(t.owner) ~= member then return refuse(UNAUTHORIZED, 'a worker of another user has t-' .. n) end
local run = new_run(t)
run.needs_report = needs_report ~= ''
run.ends_at_report = ends_at_report ~= ''
store_run(t, run)
return 1
