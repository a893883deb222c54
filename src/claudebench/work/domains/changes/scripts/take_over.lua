-- take_over: holds a task for its user, as a question of the kind `taken over`. A repeated call changes nothing.
--
-- uses  presence sweep task queue attempts changes change_tasks unlanded_work agent_sessions refuse event
-- KEYS  changedetails task
-- ARGV  given_ms actor meta n epoch by
-- `epoch` can be ''. Returns {position, n, doc, row, result, error, text, metadata}.
local function refuse_takeover(t, c)
  if epoch ~= '' and tonumber(epoch) ~= t.epoch then
    return refuse(STALE, 'the task has changed hands meanwhile; try again', 'current', t.epoch)
  end
  if c and is_change_done(c) and not is_in_series(c) then
    return refuse(CONFLICT, 'the change is already merged; edit your own branch, or create a new task')
  end
  if redis.call('HEXISTS', k_task(t.n), 'plan') == 1 then
    return refuse(CONFLICT, "the task is an agent's todo, and has no worktree; continue it in that agent's checkout")
  end
  local has_own_work = c and (c.landed_revision > 0 or c.rejections > 0)
  if t.options.split_epoch and not has_own_work then
    return refuse(CONFLICT, 'the task is split; take over one of its subtasks')
  end
  if t.status == 'completed' and not c then
    return refuse(CONFLICT, 'the task is completed; to reopen it: claudebench task retry t-' .. t.n)
  end
  if finished(t) then return refuse_kind(t.sig) end
end

-- A landed change must not be merged while the user revises it.
local function reject_landed(c)
  c.rejected_revision = c.revision
  c.rejections = c.rejections + 1
  enter_state(c, 'rejected', 'taken over')
  c.is_taken_over = true
  store_change(c)
  redis.call('HDEL', k_changedetails(c.id), 'comments', 'output', 'text') -- the landed revision has answered them
  emit_change(c, 'rejected', c.revision)
end

local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local c = change_of(t)
local refusal = refuse_task(t) or refuse_unapproved(t) or refuse_takeover(t, c)
if refusal then return refusal end

-- This also applies to a repeated call, because a revision can land just after the first one.
if c and is_change_done(c) then reject_landed(c) end
if is_taken_over(t) then return {last_position(), t.n, unpack(stored(n))} end

if c and c.repairs > 0 then -- the limit is for repairs without the user
  c.repairs = 0
  store_change(c)
end

if not finished(t) and not is_free(t) then
  -- A worker's agent gets no message: it would read that only in the conversation that the user resumes.
  send_message(t.owner, '', nil, '"The user has taken over your task t-' .. t.n .. '. Stop working on it."')
  release_or_fail(t, 'taken over')
end
send_back(t, 'taken over')
remove_ready(t)
t.options.run_at_ms = nil
t.options.is_fixed = nil
t.options.is_asking = true
suspend(t, 'taken over', by, 'No agent works on it until you submit it or hand it back.')
return {last_position(), t.n, unpack(stored(n))}
