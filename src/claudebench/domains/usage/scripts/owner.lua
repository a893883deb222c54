-- owner: finds the session, the subagent and the task for which a request to a model counts.
-- `subagent` is the id that the agent gives it, or ''. `n` is the task that a hook has named, or 0.
--
-- flags  allow-oom
-- uses  agent_sessions runs
-- KEYS  subagents
-- ARGV  given_ms instance subagent n
-- Returns {session, subagent, task}, where the task is 0 if there is none.
local session = session_of(instance)
if subagent ~= '' then instance = redis.call('HGET', k_subagents(session), subagent) or session .. '.' .. subagent end
local task = current_task(instance)
if task == 0 then task = current_task(session) end
if task == 0 then
  local t = load_task(started_for(session) or n)
  -- A hook can name any task, and must not use up the budget of another person's.
  task = t and (t.owner == '' or member_of(t.owner) == member_of(session)) and tonumber(t.n) or 0
end
return {session, subagent ~= '' and instance or '', task}
