-- ask_for_report: decides whether an agent that ends its turn is asked for its report, and records that.
--
-- flags  allow-oom
-- uses  runs
-- ARGV  given_ms instance has_background_jobs
-- An agent is asked once. If it had background jobs then, it may only have been waiting for them, so it is asked once
-- more after they have ended. Returns 1 if it is asked, else 0.
local t = task_of_run(instance)
local run = t and not is_helper(instance, t.n) and load_run(t)
if not run or not run.needs_report or run.report then return 0 end
local state = has_background_jobs == '' and 'idle' or 'waiting'
if run.asked == 'idle' or run.asked == state then return 0 end
run.asked = state
store_run(t, run)
return 1
