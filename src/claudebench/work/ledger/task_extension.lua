-- task_extension: keeps a task in step with its change, its pull request and its agent.
-- uses  task refuse changes pull_requests unlanded_work agent_sessions instructions
-- KEYS  children waits session inst
--
-- It replaces core/ledger/task_extension.lua, which describes each function that the ledger calls.

-- Returns an error if a task is the placeholder of an outsider's issue, else nil.
local function refuse_unapproved(t)
  if not t.options.needs_approval then return nil end
  return refuse(CONFLICT, "an outsider wrote the task's issue. To read and approve it, the user types: "
    .. 'claudebench review allow t-' .. t.n)
end

local function refuse_asking(t)
  if t.options.needs_approval then return refuse_unapproved(t) end
  if is_taken_over(t) then
    return refuse(CONFLICT, 'the task is taken over. To land its work, the user types: claudebench task takeover t-'
      .. t.n .. ' --submit')
  end
  return refuse(CONFLICT, 'the task waits until the user answers its question with: claudebench task answer t-' .. t.n)
end

local function refuse_result(t) return refuse_unlanded(t) end

local function refuse_retry(t) return refuse_unapproved(t) end

local function refuse_deletion(t)
  if has_unmerged_change(t) then
    return refuse(CONFLICT, "the task's change is not merged; merge it, or run: claudebench review drop t-" .. t.n)
  end
  local is_given_up = t.status == 'cancelled' or t.status == 'completed'
  if not is_given_up and has_unlanded_work(t) then
    local give_up = t.status == 'failed' and 'review drop' or 'task cancel'
    return refuse(CONFLICT, string.format("the task's work has not landed. To land it, type `claudebench task takeover "
      .. 't-%d --submit`. To give it up, first type `claudebench %s t-%d`', t.n, give_up, t.n), 'reason', 'unlanded')
  end
  local p = t.options.pull_root and pull_request_of(t)
  local ends_pull_request = p and is_pull_unneeded(p, t)
  -- The other tasks of a pull request are found through their parents.
  if p and not ends_pull_request and (t.n == p.n or redis.call('EXISTS', k_children(t.n)) == 1) then
    return refuse(CONFLICT, "the task's pull request is not finished; merge or close it, or cancel the task's parts")
  end
end

local function state_of_work(t)
  local c = change_of(t)
  return c and c.state
end

local function comment_outlook(t)
  if blocks(t.status) then return 'stopped' end
  local c = change_of(t)
  local is_closed = load_progress(t).is_closed or c and (c.state == 'landed' or c.state == 'merged')
  if t.status == 'completed' then return c and c.landed_revision > 0 and 'landed' or 'completed' end
  if t.options.split_epoch and (is_closed or not t.options.precedes_parts) then return 'split' end
  if is_closed then return 'landed' end
  if is_taken_over(t) then return 'taken over' end
  if t.options.is_asking then return 'asking' end
  if t.status ~= 'in_progress' then return 'waiting' end
  if c and c.epoch == t.epoch then return is_in_queue(c) and 'queued' or 'in round' end
  local reader = reader_of(t)
  if redis.call('EXISTS', k_inst(reader), k_session(reader)) < 2 then return 'waiting' end
  return redis.call('HGET', k_session(reader), 'state') == 'idle' and 'idle' or 'working'
end

local function note_metadata(t, metadata)
  if is_task_worktree(metadata.worktree) then t.options.had_worktree = true end
end

local function after_completion(t) delete_pull_if_empty(t) end

local function before_cancellation(t)
  local message = '"Your task t-' .. t.n .. ' was cancelled. Stop working on it, and tell the user."'
  send_message(reader_of(t), '', nil, message)
  if has_unlanded_work(t) then
    add_comment(t.n, 'claudebench', '"The task was cancelled before its work had landed. The work is kept: '
      .. '`claudebench task takeover t-' .. t.n .. '` opens it for the user."')
  end
end

local function before_reopening(t) reopen_instructions(t) end

local function before_deletion(t)
  local p = t.options.pull_root and pull_request_of(t)
  if p and is_pull_unneeded(p, t) then delete_pull_request(p) end
end

local function before_forgetting(t)
  local c = change_of(t)
  if c and not is_closed_change(c) then delete_change(c) end
end

-- Returns whether a pull request can be deleted with its tasks. Freeing a dependent would need an event.
local function may_expire_with(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    if not finished(t) or redis.call('EXISTS', k_waits(t.n)) == 1 then return false end
  end
  return p.state == 'unopened' and not has_unmerged_work(p)
end

local function keeps_finished_task(t)
  local p = t.options.pull_root and pull_request_of(t)
  if p and may_expire_with(p) then
    forget_pull_request(p)
    p = nil
  end
  return p or has_unmerged_change(t)
end
