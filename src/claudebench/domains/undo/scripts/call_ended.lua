-- call_ended: records that a tool call of the session `actor` has changed a checkout.
--
-- uses  agent_sessions runs event
-- ARGV  given_ms actor meta call payload
-- Returns {position, the number of the task that the session works on, or 0}.
local n = current_task(actor)
if n == 0 then n = current_task(session_of(actor)) end
if n == 0 then n = tonumber(started_for(session_of(actor)) or 0) end
return {emit('undo.saved', call, payload), n}
