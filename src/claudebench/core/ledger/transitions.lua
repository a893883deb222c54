-- transitions: checks the holder of a task, and reopens and deletes tasks.
-- uses  task queue refuse dependencies reopening split_tasks task_extension
-- KEYS  task own dead finished comments waits stuck dependents ls labelled children asking

-- In the checks below, `instance` and `epoch` are '' if the caller did not send them. `status` is the status that
-- the caller wants to set, if any.
local CHANGED_HANDS = 'the task has had another holder since this epoch'
local function stale(t, message) return refuse(STALE, message, 'current', t.epoch) end
local function is_stale(t, epoch) return epoch ~= '' and tonumber(epoch) ~= t.epoch end

-- Returns whether the task is held by an instance of the calling member.
local function holds(t) return t.owner ~= '' and not finished(t) and member_of(t.owner) == calling_member() end

-- Returns whether this holder has already ended the task with this status.
local function is_repeat(t, instance, epoch, status)
  return t.status == status and (instance ~= '' or epoch ~= '')
    and (instance == '' or instance == t.owner)
    and (epoch == '' or tonumber(epoch) == t.epoch)
end

-- Returns an error unless the caller may act as the task's holder: complete, fail, release, renew or update it.
-- Only the task's user, the holder's user and operators may. A caller that sends neither `instance` nor `epoch` is
-- refused if the task was ever released, because it may have another holder now.
local function not_holder(t, instance, epoch, status)
  local is_identified = instance ~= '' or epoch ~= ''
  if is_stale(t, epoch) then return stale(t, CHANGED_HANDS) end
  if t.status == 'cancelled' then
    return refuse(CONFLICT, 'the task was cancelled; stop working on it', 'status', t.status, 'reason', 'cancelled')
  end
  if finished(t) then return refuse(CONFLICT, 'the task is already ' .. t.status, 'status', t.status) end
  if t.options.is_asking then return refuse_asking(t) end
  if t.owner == '' and t.status == 'in_progress' then return refuse_task(t) end
  if t.owner == '' and is_identified and t.was_released then
    return stale(t, 'the task was released; claim it again')
  end
  if t.owner == '' then return refuse(CONFLICT, 'the task has no holder; claim it first', 'status', t.status) end
  if instance ~= '' and instance ~= t.owner then return stale(t, 'the task belongs to ' .. t.owner) end
  if not is_identified and t.was_released then
    return stale(t, 'the task was released before, so instanceId or epoch is required')
  end
  if not is_identified and status == 'completed' and redis.call('HEXISTS', k_task(t.n), 'agent') == 1 then
    return refuse(CONFLICT, t.owner .. ' completes the task when its agent has ended; the agent calls finish_task')
  end
  if not holds(t) then return refuse_task(t) end
end

-- Returns an error unless the caller may complete or fail the task. Unlike not_holder, this also lets a caller
-- without an instance id end a pending task that has no owner.
local function may_end(t, instance, epoch, status)
  if t.status ~= 'pending' then return not_holder(t, instance, epoch, status) end
  local is_anonymous = instance == '' and epoch == ''
  local never_held_it = instance ~= '' and not t.was_released
  if is_taken(t, instance) and (is_anonymous or never_held_it) then
    return refuse(CONFLICT, 'the task is reserved for ' .. t.owner, 'assignedTo', t.owner)
  end
  if is_taken(t, '') or instance ~= '' or t.options.is_asking then return not_holder(t, instance, epoch) end
  if status == 'completed' and t.waiting > 0 then
    return refuse(CONFLICT, 'the task waits for other tasks', 'waitsFor', t.waiting)
  end
end

-- Returns an error if completing a task would leave its work behind. Call it before not_holder, whose advice to claim
-- the task would not help. A former holder, and a task that has ended, are left to not_holder.
local function refuse_completion(t, epoch)
  if is_stale(t, epoch) or (finished(t) and t.status ~= 'failed') then return nil end
  return refuse_result(t)
end

-- Returns an error if the task cannot be reopened. Only a user, not an agent, can reopen a dead letter.
local function refuse_reopen(t, is_person)
  if refuse_retry(t) then return refuse_retry(t) end
  if not t.dead or is_person then return refuse_kind(t.sig) end
  if calling_member() == '' then
    return refuse(UNAUTHORIZED, 'retrying a dead letter needs the operator token',
      'reason', 'person', 'about', 'operator_token')
  end
  return refuse(UNAUTHORIZED, "retrying a dead letter needs the member's own token, not their agents' token",
    'reason', 'person', 'about', 'token')
end

-- Starts a finished task afresh, and returns the event's position. Call refuse_reopen first.
local function retry_task(t)
  if not t.options.precedes_parts then t.options.split_epoch = nil end -- otherwise its parts still wait for it
  renew_dependencies(t)
  wait_for_ancestors(t)
  return reopen(t)
end

-- Notes that task n must be removed from the sorted set `key`.
local function drop(removals, key, n)
  removals[key] = removals[key] or {}
  table.insert(removals[key], n)
end

local function remove_from_dependencies(t)
  for _, dependency in ipairs(dependencies_of(t)) do
    redis.call('SREM', k_waits(dependency), t.n)
    redis.call('SREM', k_stuck(dependency), t.n)
  end
end

-- Deletes tasks that are neither held nor ready, and their comments, with one call for each index. Their events
-- remain. Their dependents stay in waits:n or stuck:n, and completed tasks keep their bit in `done`.
-- A change that never landed is deleted with its task. No task may have an unmerged change.
local function forget(tasks)
  local removals = {}
  local keys = {}
  for _, t in ipairs(tasks) do
    for _, order in ipairs({'created', 'priority', 'updated'}) do drop(removals, k_ls(t.status, order), t.n) end
    if finished(t) then drop(removals, k_finished, t.n) else discount_kind(t) end
    if t.options.is_asking then drop(removals, k_asking, t.n) end
    if t.dead then drop(removals, k_dead, t.n) end
    for _, label in ipairs(t.options.labels or {}) do drop(removals, k_labelled(label), t.n) end
    if t.options.parent then drop(removals, k_children(t.options.parent), t.n) end
    if t.owner ~= '' then drop(removals, k_own(t.owner), t.n) end
    if t.waiting > 0 then remove_from_dependencies(t) end
    before_forgetting(t)
    table.insert(keys, k_task(t.n))
    table.insert(keys, k_comments(t.n))
    table.insert(keys, k_dependents(t.n))
  end
  for key, numbers in pairs(removals) do redis.call('ZREM', key, unpack(numbers)) end
  redis.call('UNLINK', unpack(keys))
end
