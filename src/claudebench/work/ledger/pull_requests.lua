-- pull_requests: the stored record of a pull request, and the tasks that belong to it.
-- uses  task dependencies changes event
-- KEYS  pullrequests activepulls endedpulls task children finished changemeta
--
-- A pull request `p` has the fields of `PullRequestRecord` (client/records/pull_request.py), and these:
--   n          the number of its top-level task, the root
--   member     the user whose worker has created the record
--   review_key the key of the latest review
--   is_dropped the user has dropped its work. It has no tasks any more, and stays listed until a worker has closed it
-- While it is active, each task that has worked for it has the option `pull_root`. The root's field `pullRequest` names
-- its latest series, and `pullRequests` counts them.
local AUTOMATIC_ROUNDS_MAX = 3 -- as in client/records/pull_request.py
local PULL_TASKS_MAX = 3000 -- more than two levels of splits create

local function is_pull_series(name) return string.find(name, '^shared/pull/') ~= nil end

local function load_pull_request(series_name)
  local packed = redis.call('HGET', k_pullrequests, series_name)
  return packed and cmsgpack.unpack(packed) or nil
end

local function store_pull_request(p) redis.call('HSET', k_pullrequests, p.series, cmsgpack.pack(p)) end

local function is_active_pull(p) return p and not p.is_dropped and (p.state == 'unopened' or p.state == 'open') end

-- Returns whether a series belongs to a pull request that takes no more work.
local function is_ended_series(name) return is_pull_series(name) and not is_active_pull(load_pull_request(name)) end

-- Returns the latest pull request of a task or part, or nil.
local function pull_request_of(t)
  local root = root_of(t)
  local series_name = redis.call('HGET', k_task(root.n), 'pullRequest')
  return series_name and load_pull_request(series_name) or nil
end

-- Returns the active pull request of a task or part, or nil. An ordinary task costs no read.
local function active_pull_request_of(t) return root_of(t).options.pull_root and pull_request_of(t) end

-- Returns the root and its parts, each after its parent. Writing one can change another, so load it again before that.
local function tasks_of_pull(p)
  local tasks = {load_task(p.n)}
  local reads_left = PULL_TASKS_MAX
  for _, t in ipairs(tasks) do
    for _, number in ipairs(redis.call('ZRANGEBYSCORE', k_children(t.n), 0, '+inf', 'LIMIT', 0, reads_left)) do
      local child = load_task(number)
      if child and child.options.depth then tasks[#tasks + 1] = child end
      reads_left = reads_left - 1
    end
  end
  return tasks
end

local function has_unmerged_work(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    local c = change_of(t)
    if c and c.series == p.series and has_unmerged_change(t) then return true end
  end
  return false
end

local function is_pull_ready(p)
  local has_landed_work = false
  for _, t in ipairs(tasks_of_pull(p)) do
    local is_abandoned_part = t.status == 'cancelled' and t.n ~= p.n
    if t.status ~= 'completed' and not is_abandoned_part then return false end
    local c = change_of(t)
    if c and c.series == p.series and is_in_series(c) then has_landed_work = true end
  end
  return has_landed_work
end

-- Returns a record for a reply, with the fields that follow from its tasks.
local function pack_pull_request(p)
  local root = load_task(p.n)
  local shown = {task_status = root and root.status, is_ready = is_active_pull(p) and is_pull_ready(p)}
  if p.is_dropped then shown.task_status = 'cancelled' end -- even after a retry, which has another pull request
  for name, value in pairs(p) do shown[name] = value end
  return cmsgpack.pack(shown)
end

local function emit_pull_request(p, verb)
  return emit('pull_request.' .. verb, p.task_id, cjson.encode({taskId = p.task_id, series = p.series,
    repository = p.repository, state = p.state, number = p.number, url = p.url, ci = p.ci, rounds = p.rounds}))
end

-- Creates a root's next pull request. The change id in its name separates the tasks of different servers.
local function create_pull_request(root, repository, target, member)
  local count = redis.call('HINCRBY', k_task(root.n), 'pullRequests', 1)
  local name = 't-' .. root.n .. '-' .. string.sub(change_id_of(root), 1, 6) .. (count > 1 and '-' .. count or '')
  local p = {series = 'shared/pull/' .. name, n = root.n, task_id = 't-' .. root.n, member = member,
    repository = repository, target = target, state = 'unopened', version = 0, reason = '', step = 'none',
    number = 0, url = '', head = '', ci = 'none', is_approved = false, rounds = 0, delivered = {},
    previous = redis.call('HGET', k_task(root.n), 'pullRequest') or ''}
  redis.call('HSET', k_task(root.n), 'pullRequest', p.series)
  redis.call('ZADD', k_activepulls, redis.call('HINCRBY', k_changemeta, 'pulls', 1), p.series)
  store_pull_request(p)
  emit_pull_request(p, 'assigned')
  return p
end

-- Marks a task and its ancestors, so that their dependents wait for the merge.
local function join_pull_request(t, p)
  while t and not t.options.pull_root do
    t.options.pull_root = p.n
    store_options(t)
    t = t.options.depth and load_task(t.options.parent)
  end
end

local function unmark_pull_tasks(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    t.options.pull_root = nil
    store_options(t)
    if finished(t) then redis.call('ZADD', k_finished, t.finished_ms, t.n) end -- retention may have skipped it
  end
end

-- Frees the dependents of a pull request's completed tasks, after the marks have been removed.
local function settle_pull_tasks(p)
  for _, t in ipairs(tasks_of_pull(p)) do settle(t.n) end
end

-- Saves a merged or closed record, and deletes the oldest one if there are too many.
local function store_ended_pull(p)
  local ENDED_PULLS_MAX = 10000
  p.delivered = {}
  p.reply = nil
  p.reply_key = nil
  p.accepts_no_change = nil
  store_pull_request(p)
  redis.call('ZREM', k_activepulls, p.series)
  if redis.call('LPUSH', k_endedpulls, p.series) > ENDED_PULLS_MAX then
    redis.call('HDEL', k_pullrequests, redis.call('RPOP', k_endedpulls))
  end
end

-- Returns whether a pull request will never be opened, if task t does no more work.
local function is_pull_unneeded(p, t)
  for _, other in ipairs(tasks_of_pull(p)) do
    if other.n ~= t.n and not finished(other) then return false end
  end
  return p.state == 'unopened' and not has_unmerged_work(p)
end

local function forget_pull_request(p)
  redis.call('HDEL', k_pullrequests, p.series)
  redis.call('ZREM', k_activepulls, p.series)
  redis.call('HSET', k_task(p.n), 'pullRequest', p.previous)
  unmark_pull_tasks(p)
end

local function delete_pull_request(p)
  forget_pull_request(p)
  settle_pull_tasks(p)
end

-- Deletes a task's pull request if the root has completed with nothing to merge. Nobody would free its dependents.
local function delete_pull_if_empty(t)
  local root = t.options.pull_root and load_task(t.options.pull_root)
  if not root or root.status ~= 'completed' then return end
  local p = active_pull_request_of(root)
  if p and is_pull_unneeded(p, root) then delete_pull_request(p) end
end

-- Gives a task's pull request all its automatic rounds again, because a user has decided to continue.
local function reset_rounds(t)
  local p = active_pull_request_of(t)
  if not p then return end
  p.rounds = 0
  store_pull_request(p)
end

-- Returns whether a task with the change c can be completed as it is: its own work has landed, or its parts' work.
local function has_work_to_keep(t, c)
  local is_only_split = c.landed_revision == 0 and t.options.split_epoch and t.options.pull_root
  return is_only_split or is_in_series(c)
end
