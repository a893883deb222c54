-- ask_for_report: decides whether an agent that ends its turn is asked for its report, and records that.
--
-- flags  allow-oom
-- uses  runs
-- ARGV  given_ms instance has_background_jobs
-- An agent is asked once in each of the states that runs.lua lists. Returns that state, or '' if it may stop.
local t = task_of_run(instance)
local run = t and not is_helper(instance, t.n) and load_run(t)
if not run or not run.needs_report then return '' end
local state
if has_background_jobs ~= '' then
  state = run.outcome and 'lingering' or 'waiting'
elseif not run.outcome then
  state = 'idle'
end
if not state or run.asked[state] then return '' end
run.asked[state] = true
store_run(t, run)
return state
