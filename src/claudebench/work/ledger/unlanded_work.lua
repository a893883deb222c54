-- unlanded_work: keeps a task from being completed or deleted while the merge queue lacks its work.
-- uses  task changes refuse
-- KEYS  task

-- Returns whether `value`, the JSON of the metadata key `worktree`, was written by `claudebench work`.
local function is_task_worktree(value) return value ~= nil and string.find(value, '"claudebench/', 1, true) ~= nil end

-- Must match `ChangeRecord.is_done` in client/records/change.py.
local function is_change_done(c)
  if c.landed_revision <= math.max(c.rejected_revision, c.dropped_revision) then return false end
  if is_being_restored(c) then return false end
  return c.state == 'probably_merged' or is_in_series(c) or c.merged_revision >= c.landed_revision
end

-- Returns whether a task has work in a worktree, or a rejected or evicted change. An ordinary task costs no read.
local function has_unlanded_work(t)
  if not t.options.had_worktree then return false end
  local is_done_by_parts = t.options.split_epoch and not t.options.precedes_parts
  if is_done_by_parts then return false end
  local c = change_of(t)
  local is_settled = c and (is_change_done(c) or c.state == 'dropped' or c.state == 'set_aside')
  if is_settled and not is_taken_over(t) then return false end
  if c and c.landed_revision > c.dropped_revision then return true end
  return is_task_worktree(cmsgpack.unpack(redis.call('HGET', k_task(t.n), 'metadata')).worktree)
end

-- Returns an error if completing the task would leave its work behind, else nil.
local function refuse_unlanded(t)
  if not has_unlanded_work(t) then return nil end
  local command = 'claudebench task takeover t-' .. t.n
  return refuse(CONFLICT, "the task's work has not landed. To land it, type `" .. command .. ' --submit`. '
    .. 'To complete the task without it, type `' .. command .. ' --done-elsewhere`', 'reason', 'unlanded')
end
