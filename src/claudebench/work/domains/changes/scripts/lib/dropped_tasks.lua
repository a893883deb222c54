-- dropped_tasks: what a drop does to a change, to its task and to that task's dependents.
-- uses  task dependencies ownership reopening agent_sessions change_tasks event changes change_records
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

-- `reason` is a JSON string.
local function cancel_task(t, reason)
  if t.status == 'cancelled' then return end
  if finished(t) then reopen(t) end -- in a task's history, one end never follows another
  send_message(reader_of(t), '', nil, '"Your task t-' .. t.n .. ' was cancelled. Stop working on it."')
  finish(t, 'cancelled', 'error', reason)
  emit('task.cancelled', 't-' .. t.n, '{' .. task_fields(t) .. ',"error":' .. reason .. '}')
end

local function drop_task(t)
  ask_dependents(t)
  cancel_task(t, DROPPED)
end

local function drop_change(c, reason)
  c.removed_revision = c.revision
  c.dropped_revision = c.revision
  c.rejections = c.rejections + 1
  c.repairs = 0
  enter_state(c, 'dropped', reason)
  save_change(c)
  emit_change(c, 'dropped', c.revision)
end
