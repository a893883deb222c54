-- task_of_call: finds the task for which a session or its subagent makes a tool call.
--
-- flags  allow-oom
-- uses  agent_sessions runs
-- ARGV  given_ms instance
-- Returns its number, or 0.
local n = current_task(instance)
if n == 0 then n = current_task(session_of(instance)) end
return n > 0 and n or tonumber(started_for(instance) or 0)
