-- transitions: checks the holder of a task, and reopens and deletes tasks.
-- uses  task queue refuse dependencies
-- KEYS  task own dead done finished comments waits stuck ls labelled children asking

-- Checks whether the caller holds a task and can complete, fail, release, renew or update it.
-- Defines not_holder(t, instance, epoch, status) -> error or nil, is_repeat(...) with these too, is_stale(t, epoch),
-- stale(t, message) -> error, and may_end(t, instance, epoch, status) -> error or nil. may_end also lets callers
-- without an instance id end a pending task that has no owner. `instance` and `epoch` are '' if the caller did not send
-- them. In that case a task that was ever released is rejected, because it may have another holder now. Every caller
-- can end a task in progress that has no owner. All this is only for the person of the task or of its holder, for whom
-- holds(t) is true, and for operators.
local CHANGED_HANDS = 'the task has had another holder since this epoch'
local function stale(t, message) return refuse(STALE, message, 'current', t.epoch) end
local function is_stale(t, epoch) return epoch ~= '' and tonumber(epoch) ~= t.epoch end

local function holds(t) return t.owner ~= '' and not finished(t) and member_of(t.owner) == calling_member() end

local function is_repeat(t, instance, epoch, status)
  return t.status == status and (instance ~= '' or epoch ~= '')
    and (instance == '' or instance == t.owner)
    and (epoch == '' or tonumber(epoch) == t.epoch)
end

local function not_holder(t, instance, epoch, status)
  local named = instance ~= '' or epoch ~= ''
  if is_stale(t, epoch) then return stale(t, CHANGED_HANDS) end
  if t.status == 'cancelled' then
    return refuse(CONFLICT, 'the task was cancelled; stop working on it', 'status', t.status, 'reason', 'cancelled')
  end
  if finished(t) then return refuse(CONFLICT, 'the task is already ' .. t.status, 'status', t.status) end
  if t.options.is_asking then return refuse_asking(t) end
  if t.owner == '' and t.status == 'in_progress' then return refuse_task(t) end
  if t.owner == '' and named and t.was_released then return stale(t, 'the task was released; claim it again') end
  if t.owner == '' then return refuse(CONFLICT, 'the task has no holder; claim it first', 'status', t.status) end
  if instance ~= '' and instance ~= t.owner then return stale(t, 'the task belongs to ' .. t.owner) end
  if not named and t.was_released then
    return stale(t, 'the task was released before, so instanceId or epoch is required')
  end
  if not named and status == 'completed' and redis.call('HEXISTS', k_task(t.n), 'agent') == 1 then
    return refuse(CONFLICT, t.owner .. ' completes the task when its agent has ended; the agent calls finish_task')
  end
  if not holds(t) then return refuse_task(t) end
end

local function may_end(t, instance, epoch, status)
  if t.status ~= 'pending' then return not_holder(t, instance, epoch, status) end
  local unproven = instance == '' and epoch == '' or instance ~= '' and not t.was_released
  if is_taken(t, instance) and unproven then
    return refuse(CONFLICT, 'the task is reserved for ' .. t.owner, 'assignedTo', t.owner)
  end
  if is_taken(t, '') or instance ~= '' or t.options.is_asking then return not_holder(t, instance, epoch) end
  if status == 'completed' and t.waiting > 0 then
    return refuse(CONFLICT, 'the task waits for other tasks', 'waitsFor', t.waiting)
  end
end

-- Resets a finished task to pending.
-- Defines reopen(t, field, value, ...) -> packed row. A script must call refuse_reopen(t, is_person) -> error or nil
-- before.
local function refuse_reopen(t, is_person)
  if not t.dead or is_person then return refuse_kind(t.sig) end
  local token = calling_member() == '' and 'the operator token' or "the member's own token, not that of their agents"
  return refuse(UNAUTHORIZED, 'retrying a dead letter needs ' .. token, 'reason', 'person')
end

local function reopen(t, ...)
  if t.owner ~= '' then redis.call('ZREM', k_own(t.owner), t.n) end
  redis.call('ZREM', k_dead, t.n)
  redis.call('ZREM', k_finished, t.n)
  redis.call('SETBIT', k_done, t.n, 0)
  redis.call('HDEL', k_task(t.n), 'result', 'error', 'outputBytes')
  t.status, t.owner, t.epoch, t.attempts, t.finished_ms = 'pending', '', next_epoch(t), 0, 0
  t.dead, t.was_released, t.ready_ms, t.deny = false, true, now_ms, {}
  t.lost, t.releases, t.queued_ms, t.options.split_epoch = 0, 0, now_ms, nil
  count_kind(t)
  add_ready(t)
  local row = store_task(t, ...)
  settle(t.n)
  return row
end

-- Deletes tasks that are neither held nor ready. Their events remain.
-- Defines forget(tasks), which removes all tasks from a key with one call. Their comments are deleted, too. Their
-- dependents stay in waits:n or stuck:n, and the bits of completed tasks in `done`.
local function drop(gone, key, n)
  gone[key] = gone[key] or {}
  table.insert(gone[key], n)
end

local function remove_from_dependencies(t)
  for dependency in string.gmatch(redis.call('HGET', k_task(t.n), 'deps'), '%d+') do
    redis.call('SREM', k_waits(dependency), t.n)
    redis.call('SREM', k_stuck(dependency), t.n)
  end
end

local function forget(tasks)
  local gone, hashes = {}, {}
  for at, t in ipairs(tasks) do
    for _, order in ipairs({'created', 'priority', 'updated'}) do drop(gone, k_ls(t.status, order), t.n) end
    if finished(t) then drop(gone, k_finished, t.n) else discount_kind(t) end
    if t.options.is_asking then drop(gone, k_asking, t.n) end
    if t.dead then drop(gone, k_dead, t.n) end
    for _, label in ipairs(t.options.labels or {}) do drop(gone, k_labelled(label), t.n) end
    if t.options.parent then drop(gone, k_children(t.options.parent), t.n) end
    if t.owner ~= '' then drop(gone, k_own(t.owner), t.n) end
    if t.waiting > 0 then remove_from_dependencies(t) end
    hashes[2 * at - 1], hashes[2 * at] = k_task(t.n), k_comments(t.n)
  end
  for key, numbers in pairs(gone) do redis.call('ZREM', key, unpack(numbers)) end
  redis.call('UNLINK', unpack(hashes))
end
