-- pull_endings: what the merge or the close of a pull request does to its changes and tasks.
-- uses  task dependencies ownership reopening split_tasks changes pull_requests change_records change_tasks
-- uses  dropped_tasks queue event
-- KEYS  serieschanges

-- Returns the change that a task has in a pull request, or nil.
local function change_in(p, t)
  local c = change_of(t)
  if c and c.series == p.series then return c end
end

local function open_changes_in(p)
  local changes = {}
  for at, id in ipairs(redis.call('ZRANGE', k_serieschanges(p.series), 0, PULL_TASKS_MAX - 1)) do
    changes[at] = load_change(id)
  end
  return changes
end

local function has_landed_work(c) return c ~= nil and c.landed_revision > c.dropped_revision end

local function has_unmerged_revision(c) return has_landed_work(c) and c.landed_revision > c.merged_revision end

-- Returns whether a task has work that the merge has missed. What an agent is still revising does not count: the
-- reviewers have accepted the pull request without it.
local function needs_next_pull(t, c)
  if t.status == 'cancelled' then return false end
  if has_unmerged_revision(c) or is_taken_over(t) then return true end
  if t.status == 'completed' then return false end
  if c and awaits_revision(c) then return is_in_queue(c) end
  return not has_landed_work(c) and not t.options.split_epoch
end

local function move_to_next_pull(t, c, next_pull)
  release_if_held(t, 'pull request merged')
  if t.options.run_at_ms then -- its worker has noticed the merge first, and has delayed it
    remove_ready(t)
    t.options.run_at_ms = nil
    add_ready(t)
    store_options(t)
  end
  if not c then return end
  c.series = next_pull.series
  local is_evicted = has_unmerged_revision(c)
  if is_evicted then
    c.removed_revision = c.revision
    enter_state(c, 'evicted', 'its pull request was merged without this revision')
  end
  save_change(c)
  if not is_evicted then return end
  send_back(t, 'change evicted')
  emit_change(c, 'evicted', c.landed_revision)
end

-- Ends a change for which no further revision will come.
local function end_merged_change(c)
  if c.state == 'dropped' or c.state == 'merged' then return end
  if not has_landed_work(c) then return delete_change(c) end -- its task has only planned parts
  if has_unmerged_revision(c) then
    c.removed_revision = c.revision
    enter_state(c, 'set_aside', 'its pull request was merged without this revision')
  else
    c.rejected_revision = math.min(c.rejected_revision, c.landed_revision - 1)
    enter_state(c, 'merged')
  end
  save_change(c)
  emit_change(c, c.state, c.landed_revision)
end

-- Completes a task whose work is merged, unless it has parts to wait for.
local function complete_merged_task(t, p)
  release_if_held(t, 'pull request merged')
  if finished(t) then reopen(t) end -- in a task's history, one end never follows another
  if resume_parts(t) then renew_dependencies(t) end
  if t.options.split_epoch and t.waiting > 0 then return store_options(t) end
  local result = cjson.encode({summary = 'Merged in ' .. p.url})
  finish(t, 'completed', 'result', result)
  emit('task.completed', 't-' .. t.n, '{' .. task_fields(t) .. ',"fenced":false,"result":' .. result .. '}')
end

local function record_merged_revision(c, revision, merged_into)
  if revision <= c.merged_revision then return end
  -- A worker may have been killed between its push and its report.
  c.revision = math.max(c.revision, revision)
  c.landed_revision = math.max(c.landed_revision, revision)
  c.merged_revision = revision
  c.merged_into = merged_into
  c.is_unaccepted = c.state == 'dropped' or nil
  save_change(c)
  if c.is_unaccepted then emit_change(c, 'merged', revision, true) end
end

-- `revisions` has each change's latest revision in the merged head. Missed work continues in a new pull request, and
-- the dependents then wait for that one.
local function merge_pull_request(p, revisions, merged_into)
  local next_pull = nil
  local tasks = tasks_of_pull(p)
  for at = #tasks, 1, -1 do -- parts first, because their parents wait for them
    local t = load_task(tasks[at].n)
    local c = change_in(p, t)
    if c then record_merged_revision(c, revisions[c.id] or 0, merged_into) end
    if needs_next_pull(t, c) then
      next_pull = next_pull or create_pull_request(tasks[1], p.repository, p.target, p.member)
      move_to_next_pull(t, c, next_pull)
    else
      if c then end_merged_change(c) end
      local stays_cancelled = t.status == 'cancelled' and not (c and c.state == 'merged')
      if t.status ~= 'completed' and not stays_cancelled then complete_merged_task(t, p) end
    end
  end
  for _, c in ipairs(open_changes_in(p)) do
    if not c.n and is_in_series(c) then -- a reviewer's commit
      record_merged_revision(c, c.landed_revision, merged_into)
      end_merged_change(c)
    end
  end
  if next_pull then return end
  unmark_pull_tasks(p)
  settle_pull_tasks(p)
end

-- Keeps the dependents of a pull request from starting on a target that lacks its work.
local function ask_about_other_target(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    local text = string.format('This task builds on t-%d, which was merged into another branch than %s. ' ..
      'Answer once the target has that work, or cancel this task.', t.n, p.target)
    for _, dependent in ipairs(unfinished_dependents(t)) do
      if root_of(dependent).n ~= p.n then add_question(dependent, text) end
    end
  end
end

-- Records that a pull request was merged although the user had dropped it.
local function report_dropped_merge(p, revisions, merged_into)
  for id, revision in pairs(revisions) do
    local c = load_change(id)
    if c and c.series == p.series then record_merged_revision(c, revision, merged_into) end
  end
end

local function drop_pull_task(t, p, reason)
  for _, dependent in ipairs(unfinished_dependents(t)) do
    if root_of(dependent).n ~= p.n then
      ask_about_drop(dependent, t.n)
      remove_dependency(dependent, t.n)
    end
  end
  cancel_task(t, cjson.encode(reason))
  t.options.split_epoch = nil
  t.options.precedes_parts = nil
  store_options(t)
  -- If the parent is retried, it starts afresh, and must not wait for this part.
  if t.n ~= p.n then remove_dependency(load_task(t.options.parent), t.n) end
end

-- Drops a pull request's changes, and cancels their tasks. The user decides about each dependent.
local function drop_pull_work(p, reason)
  local loses_work = has_unmerged_work(p)
  for _, listed in ipairs(tasks_of_pull(p)) do
    local t = load_task(listed.n)
    local c = change_of(t)
    local is_lost = loses_work and t.options.pull_root and not (c and c.state == 'merged')
    if is_lost or t.status ~= 'completed' then drop_pull_task(t, p, reason) end
  end
  for _, c in ipairs(open_changes_in(p)) do drop_change(c, reason) end
  unmark_pull_tasks(p)
  settle_pull_tasks(p)
end
