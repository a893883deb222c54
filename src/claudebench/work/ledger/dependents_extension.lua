-- dependents_extension: brings a merged change back for a retry, and keeps a cancelled part from blocking its parent.
-- uses  task reopening split_tasks changes change_tasks pull_requests unlanded_work
-- KEYS  task waits stuck
--
-- It replaces core/ledger/dependents_extension.lua.

-- Has a worker land a merged change again. Nothing else brings such a change back.
local function request_restoration(c)
  c.restored_revision = c.landed_revision
  c.removed_revision = c.revision
  c.is_unpushed = nil
  enter_state(c, 'evicted', 'is being restored')
  store_change(c)
  emit_change(c, 'evicted', c.landed_revision)
end

-- Returns whether the only question of a task is that it lacks the change of task t.
local function asks_for(dependent, t)
  local c = dependent.options.is_asking and not is_taken_over(dependent) and change_of(dependent)
  if not c then return false end
  local question = cjson.decode(redis.call('HGET', k_task(dependent.n), 'result'))
  if question.by == 'claudebench' then return false end -- the server has added a question of its own
  for _, task_id in ipairs(c.missing or {}) do
    if task_id == 't-' .. t.n then return true end
  end
  return false
end

local function reopen_with_work(t)
  local c = t.status == 'completed' and change_of(t)
  if not c or is_pull_series(c.series) or not is_change_done(c) then return false end
  local is_merged = c.is_unpushed or not is_in_series(c)
  if is_merged then request_restoration(c) end
  if not is_merged and not t.options.split_epoch then return false end
  for _, dropped in ipairs(send_back(t, 'retried')) do ask_about_drop(t, dropped) end
  return true
end

-- Makes a split task wait again for a part that it was going to finish without.
local function rejoin_parent(part)
  local parent = part.options.depth and load_task(part.options.parent)
  if not parent or finished(parent) or parent.owner ~= '' then return end
  if not parent.options.split_epoch or parent.options.precedes_parts then return end
  reverse_dependency(part, parent)
  wait_again(parent, part.n)
end

local function after_retry(t)
  rejoin_parent(t)
  if not change_of(t) then return end
  for _, dependent in ipairs(unfinished_dependents(t)) do
    if asks_for(dependent, t) then
      wait_again(dependent, t.n)
      resume_asking_task(dependent)
    end
  end
end

local function leave_parent(part)
  local parent = part.options.depth and part.status ~= 'completed' and load_task(part.options.parent)
  if not parent or finished(parent) then return end
  local is_awaited = redis.call('SISMEMBER', k_waits(part.n), parent.n) == 1
  if not is_awaited and redis.call('SISMEMBER', k_stuck(part.n), parent.n) == 0 then return end
  add_question(parent, string.format('Its subtask t-%d was cancelled. ' ..
    'Answer to let this task finish without that subtask, or cancel it too.', part.n))
  remove_dependency(parent, part.n)
end

local function before_giving_up(t)
  local c = change_of(t)
  if c and is_being_restored(c) and c.state ~= 'dropped' then keep_as_it_is(c) end
  leave_parent(t)
end
