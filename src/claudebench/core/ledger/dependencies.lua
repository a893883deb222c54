-- dependencies: tasks that wait for other tasks.
-- uses  task queue event refuse
-- KEYS  waits stuck freeing done task dependents

-- A task that depends on task n is in the set waits:n, or in stuck:n if n has failed or was cancelled or deleted.
-- Its field `waiting` counts its dependencies of both kinds, and `blocked` only the second kind.

-- Returns the status of task n, or 'gone' if it does not exist. A completed task stays 'completed' after its deletion.
-- Until its pull request is merged it is 'unmerged', except for a `dependent` (optional) in the same pull request.
local function dependency_status(n, dependent)
  local dependency = load_task(n)
  if redis.call('GETBIT', k_done, n) == 0 then return dependency and dependency.status or 'gone' end
  local pull_root = dependency and dependency.options.pull_root
  if not pull_root or (dependent and root_of(dependent).n == pull_root) then return 'completed' end
  return 'unmerged'
end

-- Like dependency_status, but regardless of pull requests.
local function fate(n)
  local status = dependency_status(n)
  return status == 'unmerged' and 'completed' or status
end

-- Adjusts the counters of task t after its dependency n has changed, and queues t if it is ready now.
local function update_dependent(t, n, waiting_delta, blocked_delta)
  t.waiting = t.waiting + waiting_delta
  t.blocked = t.blocked + blocked_delta
  if is_ready(t) then
    t.ready_ms = now_ms
    t.queued_ms = now_ms
    add_ready(t)
  end
  store_task(t)
  local payload = '{' .. task_fields(t) .. ',"dependencyId":"t-' .. n .. '","dependencyStatus":"' .. fate(n) .. '"}'
  if blocked_delta > 0 then
    emit('task.blocked', 't-' .. t.n, payload)
  else
    emit(is_ready(t) and 'task.unblocked' or 'task.dependency_updated', 't-' .. t.n, payload)
  end
end

-- Updates up to SETTLED_MAX dependents of task n, and moves them from the set `from` to the set `to`, if there is one.
-- Returns whether more may remain.
local function move_dependents(n, from, to, waiting_delta, blocked_delta)
  local SETTLED_MAX = 100
  local dependents = redis.call('SPOP', from, SETTLED_MAX)
  for _, dependent in ipairs(dependents) do
    local t = load_task(dependent)
    if t and to then redis.call('SADD', to, dependent) end
    if t then update_dependent(t, n, waiting_delta, blocked_delta) end
  end
  return #dependents == SETTLED_MAX
end

-- Frees the dependents of the unmerged task n that land on the same branch.
local function free_same_pull_request(n)
  for _, number in ipairs(redis.call('SMEMBERS', k_waits(n))) do
    local t = load_task(number)
    if t and dependency_status(n, t) == 'completed' then
      redis.call('SREM', k_waits(n), number)
      update_dependent(t, n, -1, 0)
    end
  end
end

-- Updates a batch of the tasks that depend on task n after its status has changed. The sweep updates the rest.
local function settle(n)
  local status = dependency_status(n)
  local has_more
  if status == 'completed' then
    has_more = move_dependents(n, k_waits(n), nil, -1, 0)
    has_more = move_dependents(n, k_stuck(n), nil, -1, -1) or has_more
  elseif blocks(status) or status == 'gone' then
    has_more = move_dependents(n, k_waits(n), k_stuck(n), 0, 1)
  else
    has_more = move_dependents(n, k_stuck(n), k_waits(n), 0, -1)
  end
  if status == 'unmerged' then free_same_pull_request(n) end
  redis.call(has_more and 'SADD' or 'SREM', k_freeing, n)
end

local DEPENDENTS_MAX = 1000
local NUMBER_MAX = 4294967295

-- Returns {{n, status}, ...} for the task numbers in `text` that are not completed, or an error.
local function open_dependencies(text)
  local dependencies = {}
  for n in string.gmatch(text, '%d+') do
    local status = tonumber(n) <= NUMBER_MAX and dependency_status(n) or 'gone'
    if status == 'gone' then
      return refuse(NOT_FOUND, 'the dependency t-' .. n .. ' does not exist', 'id', 't-' .. n)
    end
    if status ~= 'completed' then dependencies[#dependencies + 1] = {n, status} end
    if redis.call('SCARD', k_waits(n)) + redis.call('SCARD', k_stuck(n)) >= DEPENDENTS_MAX then
      return refuse(LIMIT, 'too many tasks depend on t-' .. n, 'reason', 'dependents', 'limit', DEPENDENTS_MAX)
    end
  end
  return dependencies
end

-- Registers task t as a dependent of each task that `open_dependencies` returned.
local function wait_for(t, dependencies)
  for _, dependency in ipairs(dependencies) do
    local n = dependency[1]
    local status = dependency[2]
    redis.call('SADD', blocks(status) and k_stuck(n) or k_waits(n), t.n)
  end
end

-- Returns the numbers of all tasks that task t depends on, including its parts.
local function dependencies_of(t)
  local numbers = {}
  for n in string.gmatch(redis.call('HGET', k_task(t.n), 'deps') or '', '%d+') do
    numbers[#numbers + 1] = tonumber(n)
  end
  return numbers
end

-- Lists task t in dependents:n of each dependency. Unlike waits:n, that list outlasts the dependency's completion.
local function index_dependencies(t)
  for _, n in ipairs(dependencies_of(t)) do
    if redis.call('EXISTS', k_task(n)) == 1 then
      redis.call('ZADD', k_dependents(n), t.n, t.n)
      redis.call('ZREMRANGEBYRANK', k_dependents(n), 0, -1 - DEPENDENTS_MAX)
    end
  end
end
