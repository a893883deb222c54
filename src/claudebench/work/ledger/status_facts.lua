-- status_facts: the facts from which work/review/status.py derives the status of a change.
-- uses  runs changes

-- Returns the state to report. A change has left the queue if the worker that queued it has lost the task.
local function current_state(c)
  if is_in_queue(c) and not running_task(c.n, c.epoch) then return 'working' end
  return c.state
end

local function is_in_repair(c)
  local is_repair = c.is_repair
  if is_repair == nil then is_repair = c.reason ~= '' end -- older builds gave only a repair a reason
  local needs_repair = c.state == 'conflict' or c.state == 'check_failed' or (c.state == 'working' and is_repair)
  return needs_repair and running_task(c.n, c.epoch) and true or nil
end

-- Corrects a change for a reply, because a worker that loses its task leaves its progress behind. Never store it then.
local function correct_progress(c)
  c.is_in_repair = is_in_repair(c)
  c.state = current_state(c)
end

-- Returns the fields of a `ChangeRecord` on which the status depends, unless the task has a question.
local function status_facts(c)
  correct_progress(c)
  return {id = c.id, series = c.series, state = c.state, isInRepair = c.is_in_repair, isUnpushed = c.is_unpushed,
    landedRevision = c.landed_revision, mergedRevision = c.merged_revision, rejectedRevision = c.rejected_revision,
    removedRevision = c.removed_revision, approvedBy = c.approved_by, mergeRequestedBy = c.merge_requested_by,
    isUnaccepted = c.is_unaccepted, mergeProblem = c.merge_problem and string.match(c.merge_problem, '^[^\n]*')}
end
