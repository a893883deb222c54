-- drop: records that a change must never be merged, and cancels its task. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep ownership reopening agent_sessions changes change_records change_tasks decisions refuse event
-- ARGV  given_ms actor meta packed_decision
-- Returns {position, record}.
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

local decision = cmsgpack.unpack(packed_decision)
local c, refusal = load_decided(decision)
if not c then return refusal end
if c.state == 'merged' then
  return refuse(CONFLICT, 'the change is already merged; reject it to have it corrected', 'state', c.state)
end

save_landed(c, decision)
local t = c.n and load_task(c.n)
local is_task_ended = not t or finished(t)
if is_closed_change(c) and is_task_ended then return {last_position(), cmsgpack.pack(c)} end
-- In these states the target has the work, so a completed task stays completed.
local only_closes = c.state == 'probably_merged' or c.is_unaccepted
if t and not (only_closes and is_task_ended) then
  ask_dependents(t)
  cancel_task(t)
end
c.removed_revision = c.revision
c.dropped_revision = c.revision
c.rejections = c.rejections + 1
c.repairs = 0
enter_state(c, 'dropped', decision.reason)
save_change(c)
return {emit_change(c, 'dropped', c.revision), cmsgpack.pack(c)}
