-- worker_task: finds the task for which a worker has started a session.
-- `n` is the task that a hook of the session has named, or ''. It counts if the hook at the start was lost.
--
-- flags  allow-oom
-- uses  session runs
-- KEYS  inst
-- ARGV  given_ms instance n
-- Returns its number, or 0.
local session = session_of(instance)
if n ~= '' and not started_for(session) and redis.call('EXISTS', k_inst(session)) == 1 then join_run(session, n) end
return tonumber(started_for(session) or 0)
