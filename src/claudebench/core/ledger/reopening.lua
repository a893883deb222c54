-- reopening: resets a finished task, and makes tasks wait again for dependencies that were reopened.
-- uses  task queue dependencies event task_extension
-- KEYS  task own dead done finished waits stuck dependents

-- Makes task t wait for its uncompleted dependency n, unless it does already. Nobody may hold t.
local function wait_again(t, n)
  if redis.call('SISMEMBER', k_waits(n), t.n) + redis.call('SISMEMBER', k_stuck(n), t.n) > 0 then return end
  local is_blocked = blocks(fate(n))
  if is_ready(t) then remove_ready(t) end
  redis.call('SADD', is_blocked and k_stuck(n) or k_waits(n), t.n)
  update_dependent(t, n, 1, is_blocked and 1 or 0)
end

-- Ends task t's dependency on task n for good.
local function remove_dependency(t, n)
  local others = {}
  for _, dependency in ipairs(dependencies_of(t)) do
    if dependency ~= n then others[#others + 1] = dependency end
  end
  redis.call('HSET', k_task(t.n), 'deps', table.concat(others, ' '))
  redis.call('ZREM', k_dependents(n), t.n)
  local blocked = redis.call('SREM', k_stuck(n), t.n)
  local waiting = redis.call('SREM', k_waits(n), t.n) + blocked
  if waiting > 0 then update_dependent(t, n, 0 - waiting, 0 - blocked) end
end

-- Makes task t wait for each dependency whose change has gone back to its agent, and removes the dependencies whose
-- changes were dropped. Returns the numbers of the removed ones.
local function renew_dependencies(t)
  local has_change = state_of_work(t) ~= nil
  local dropped = {}
  for _, n in ipairs(dependencies_of(t)) do
    local status = dependency_status(n, t)
    local dependency = load_task(n)
    local state = dependency and state_of_work(dependency)
    local is_dropped = status == 'cancelled' and state == 'dropped'
    -- Retention deletes a dropped task like any other cancelled one.
    if is_dropped or (status == 'gone' and has_change) then
      remove_dependency(t, n)
      dropped[#dropped + 1] = n
    elseif status ~= 'completed' and (state or has_change or t.options.pull_root) then
      wait_again(t, n)
    end
  end
  return dropped
end

-- Resets a finished task to pending, and returns the event's position.
local function reopen(t)
  if t.owner ~= '' then redis.call('ZREM', k_own(t.owner), t.n) end
  redis.call('ZREM', k_dead, t.n)
  redis.call('ZREM', k_finished, t.n)
  redis.call('SETBIT', k_done, t.n, 0)
  redis.call('HDEL', k_task(t.n), 'result', 'error', 'outputBytes')
  before_reopening(t)
  t.epoch = next_epoch(t)
  t.status = 'pending'
  t.owner = ''
  t.attempts = 0
  t.finished_ms = 0
  t.dead = false
  t.was_released = true
  t.ready_ms = now_ms
  t.deny = {}
  t.lost = 0
  t.releases = 0
  t.queued_ms = now_ms
  count_kind(t)
  add_ready(t)
  store_task(t)
  settle(t.n)
  return emit('task.reopened', 't-' .. t.n, '{' .. task_fields(t) .. '}')
end
