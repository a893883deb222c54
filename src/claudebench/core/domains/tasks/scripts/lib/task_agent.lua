-- task_agent: changes the agent that a task has chosen, which moves the task to another queue.
-- uses  task queue ownership refuse advice_extension
--
-- `choice` is a text such as 'claude:haiku', or '' for any agent.

local function signature_with(t, choice)
  local parts = {}
  if needs_in(t.sig) ~= '' then table.insert(parts, needs_in(t.sig)) end
  if choice ~= '' then table.insert(parts, '+' .. choice) end
  if member_in(t.sig) ~= '' then table.insert(parts, '~' .. member_in(t.sig)) end
  return table.concat(parts, ',')
end

local function changes_agent(t, choice) return choice ~= (agent_in(t.sig) or '') end

-- Returns an error if the task's agent cannot be changed, else nil.
local function refuse_agent(t, choice)
  if is_taken(t, '') and not finished(t) then
    return refuse(CONFLICT, t.owner .. ' has the task' .. advise_on_taken_task(), 'assignedTo', t.owner)
  end
  return refuse_kind(signature_with(t, choice))
end

-- Sets the task's agent. Call refuse_agent first. The caller stores the task.
local function set_agent(t, choice)
  withdraw(t, '') -- the scheduler may have reserved it for a worker without the new agent
  remove_ready(t)
  discount_kind(t)
  t.sig = signature_with(t, choice)
  t.deny = {} -- a worker that failed with one model may try another at once
  if not finished(t) then count_kind(t) end
  add_ready(t)
end
