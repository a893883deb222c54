-- ownership: the owner of a task and its lease, from the reservation to the end.
-- uses  task queue dependencies clock
-- KEYS  held own reserved lease dead done finished waits stuck inst asking task

-- Makes instance i the task's owner. Every change of owner increments the epoch.
local function own_task(t, i)
  t.owner = i
  t.epoch = next_epoch(t)
  redis.call('ZADD', k_held(i), rank(t), t.n)
  redis.call('ZADD', k_own(i), t.n, t.n)
end

-- Ends a task's reservation, lease and time limit, so that it no longer counts towards its owner's load.
local function remove_hold(t)
  if t.owner ~= '' then
    redis.call('ZREM', k_held(t.owner), t.n)
    if t.was == 'pending' then redis.call('ZREM', k_reserved(t.owner), t.n) end
  end
  unmark_placed(t)
  if t.lease_ms > 0 or t.options.limit_ms then redis.call('ZREM', k_lease, t.n) end
  t.lease_ms = 0
  t.options.limit_ms = nil
end

-- Takes a task from its owner and returns it to its queue. Returns the stored row.
local function free_task(t)
  -- A task that the scheduler only reserved had no holder, and was ready all the time.
  if not t.options.placed_ms then
    t.was_released = true
    t.ready_ms = now_ms
  end
  remove_hold(t)
  if t.owner ~= '' then redis.call('ZREM', k_own(t.owner), t.n) end
  t.status = 'pending'
  t.owner = ''
  t.epoch = next_epoch(t)
  t.queued_ms = math.min(t.queued_ms, now_ms)
  add_ready(t)
  return store_task(t)
end

-- Frees a task that the scheduler reserved for an instance other than i. Marks that instance as slow if it ignored the
-- task for IGNORED_MS.
local function withdraw(t, i)
  if not t.options.placed_ms or t.owner == i then return end
  if now_ms - t.options.placed_ms >= IGNORED_MS then redis.call('HSET', k_inst(t.owner), 'slow', 1) end
  free_task(t)
end

-- Removes a task's question to the user, which is stored in its `result`.
local function drop_question(t)
  t.options.is_asking = nil
  redis.call('ZREM', k_asking, t.n)
  redis.call('HDEL', k_task(t.n), 'result')
end

-- Gives a task a final status, stores `value` in `field` (such as its result), and updates its dependents.
local function finish(t, status, field, value)
  remove_ready(t)
  if t.options.is_asking then drop_question(t) end
  t.options.run_at_ms = nil
  t.options.is_fixed = nil
  remove_hold(t)
  discount_kind(t)
  t.status = status
  t.finished_ms = now_ms
  redis.call('ZADD', k_finished, now_ms, t.n)
  if t.dead then redis.call('ZADD', k_dead, now_ms, t.n) end
  if status == 'completed' then
    t.options.precedes_parts = nil -- see split_tasks.lua
    redis.call('SETBIT', k_done, t.n, 1)
  end
  store_task(t, field, value)
  if redis.call('EXISTS', k_waits(t.n), k_stuck(t.n)) > 0 then settle(t.n) end -- few tasks have dependents
end

-- The worker enforces an attempt's time limit itself, so the store allows this much more time.
local LATE_MS = 10000

-- Records when the sweep releases a task: at the end of its lease or of its time limit, whichever comes first.
local function save_lease(t)
  local lease_end_ms = t.lease_ms > 0 and t.lease_ms or math.huge
  local until_ms = math.min(lease_end_ms, t.options.limit_ms or math.huge)
  if until_ms < math.huge then redis.call('ZADD', k_lease, until_ms, t.n) end
end

-- Starts the time limit of an attempt, if the task has a timeout.
local function start_limit(t)
  if t.options.timeout_ms then t.options.limit_ms = now_ms + t.options.timeout_ms + LATE_MS end
end
