-- task_of_call: finds the task for which a session or its subagent makes a tool call.
--
-- flags  allow-oom
-- uses  agent_sessions runs
-- ARGV  given_ms instance
-- Returns the task's number, or 0.
local task_number = current_task(instance)
if task_number == 0 then task_number = current_task(session_of(instance)) end
if task_number > 0 then return task_number end
return tonumber(started_for(instance) or 0)
