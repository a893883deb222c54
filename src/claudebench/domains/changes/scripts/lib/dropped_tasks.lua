-- dropped_tasks: what a drop does to the change's task and to its dependents.
-- uses  task dependencies ownership reopening agent_sessions change_tasks event
local DROPPED = '"the change was dropped in review"'

local function ask_dependents(t)
  for _, dependent in ipairs(unfinished_dependents(t)) do
    ask_about_drop(dependent, t.n)
    remove_dependency(dependent, t.n) -- from now on, only the question holds it back
  end
  -- A split task waits for its parts, but they build on what it landed before the split.
  for _, number in ipairs(dependencies_of(t)) do
    local part = load_task(number)
    if part and part.options.parent == t.n and not finished(part) then ask_about_drop(part, t.n) end
  end
end

local function cancel_task(t)
  if t.status == 'cancelled' then return end
  if finished(t) then reopen(t) end -- in a task's history, one end never follows another
  send_message(reader_of(t), '', nil, '"Your task t-' .. t.n .. ' was cancelled. Stop working on it."')
  finish(t, 'cancelled', 'error', DROPPED)
  emit('task.cancelled', 't-' .. t.n, '{' .. task_members(t) .. ',"error":' .. DROPPED .. '}')
end

local function drop_task(t)
  ask_dependents(t)
  cancel_task(t)
end
