-- owner: finds the session, the subagent and the task to which a model request is charged.
-- `subagent` is the agent program's own id for a subagent, or ''. `n` is the task number that a hook has named, or 0.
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
  local named_task = load_task(started_for(session) or n)
  -- A hook can name any task, and must not use up the budget of another member's task.
  if named_task and (named_task.owner == '' or member_of(named_task.owner) == member_of(session)) then
    task = tonumber(named_task.n) or 0
  end
end
return {session, subagent ~= '' and instance or '', task}
