-- dependencies: tasks that wait for other tasks.
-- uses  task queue event refuse
-- KEYS  waits stuck freeing done

-- Updates the tasks that wait for a task when it completes, fails or is deleted.
-- Defines settle(n), which updates at most SETTLED_MAX dependents of n; the sweep updates the others. A dependent is in
-- waits:n, or in stuck:n if n has failed, or was cancelled or deleted. `waiting` counts the dependencies in both sets,
-- `blocked` those in stuck.
local SETTLED_MAX = 100
local function fate(n)
  local dependency = load_task(n)
  if redis.call('GETBIT', k_done, n) == 1 then return 'completed' end
  return dependency and dependency.status or 'gone'
end

local function change(t, n, waiting, blocked)
  t.waiting, t.blocked = t.waiting + waiting, t.blocked + blocked
  if is_ready(t) then
    t.ready_ms, t.queued_ms = now_ms, now_ms
    add_ready(t)
  end
  store_task(t)
  local payload = '{' .. task_members(t) .. ',"dependencyId":"t-' .. n .. '","dependencyStatus":"' .. fate(n) .. '"}'
  emit(blocked > 0 and 'task.blocked' or is_ready(t) and 'task.unblocked' or 'task.dependency_updated',
    't-' .. t.n, payload)
end

local function move(n, from, to, waiting, blocked)
  local members = redis.call('SPOP', from, SETTLED_MAX)
  for _, m in ipairs(members) do
    local t = load_task(m)
    if t and to then redis.call('SADD', to, m) end
    if t then change(t, n, waiting, blocked) end
  end
  return #members == SETTLED_MAX
end

local function settle(n)
  local status, more = fate(n), nil
  if status == 'completed' then
    more = move(n, k_waits(n), nil, -1, 0)
    more = move(n, k_stuck(n), nil, -1, -1) or more
  elseif blocks(status) or status == 'gone' then more = move(n, k_waits(n), k_stuck(n), 0, 1)
  else more = move(n, k_stuck(n), k_waits(n), 0, -1) end
  redis.call(more and 'SADD' or 'SREM', k_freeing, n)
end

-- The dependencies of a new task.
-- Defines open_dependencies(text) -> {{n, status}, ...} or an error, and wait_for(t, dependencies). `text` is a list of
-- task numbers.
local DEPENDENTS_MAX, NUMBER_MAX = 1000, 4294967295
local function open_dependencies(text)
  local found = {}
  for n in string.gmatch(text, '%d+') do
    local status = tonumber(n) <= NUMBER_MAX and fate(n) or 'gone'
    if status == 'gone' then
      return refuse(NOT_FOUND, 'the dependency t-' .. n .. ' does not exist', 'id', 't-' .. n)
    end
    if status ~= 'completed' then found[#found + 1] = {n, status} end
    if redis.call('SCARD', k_waits(n)) + redis.call('SCARD', k_stuck(n)) >= DEPENDENTS_MAX then
      return refuse(LIMIT, 'too many tasks depend on t-' .. n, 'reason', 'dependents', 'limit', DEPENDENTS_MAX)
    end
  end
  return found
end

local function wait_for(t, dependencies)
  for _, each in ipairs(dependencies) do
    redis.call('SADD', blocks(each[2]) and k_stuck(each[1]) or k_waits(each[1]), t.n)
  end
end
