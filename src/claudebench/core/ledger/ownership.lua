-- ownership: the owner of a task and its lease, from the reservation to the end.
-- uses  task queue dependencies clock
-- KEYS  held own reserved lease dead done finished waits stuck inst asking task

-- Changes the owner of a task. Every change increments the epoch.
-- Defines own_task(t, i); remove_hold(t), which ends the reservation and the lease; free_task(t), which makes the task
-- claimable again; withdraw(t, i), which does so if the scheduler reserved it for another instance than i;
-- drop_question(t); and finish(t, status, field, value). A task that waits for a person has its question as `result`.
local function own_task(t, i)
  t.owner, t.epoch = i, next_epoch(t)
  redis.call('ZADD', k_held(i), rank(t), t.n)
  redis.call('ZADD', k_own(i), t.n, t.n)
end

local function remove_hold(t)
  if t.owner ~= '' then
    redis.call('ZREM', k_held(t.owner), t.n)
    if t.was == 'pending' then redis.call('ZREM', k_reserved(t.owner), t.n) end
  end
  unmark_placed(t)
  if t.lease_ms > 0 or t.options.limit_ms then redis.call('ZREM', k_lease, t.n) end
  t.lease_ms, t.options.limit_ms = 0, nil
end

local function free_task(t)
  -- A task that the scheduler only reserved had no holder, and was ready all the time.
  if not t.options.placed_ms then t.was_released, t.ready_ms = true, now_ms end
  remove_hold(t)
  if t.owner ~= '' then redis.call('ZREM', k_own(t.owner), t.n) end
  t.status, t.owner, t.epoch = 'pending', '', next_epoch(t)
  t.queued_ms = math.min(t.queued_ms, now_ms)
  add_ready(t)
  return store_task(t)
end

local function withdraw(t, i)
  if not t.options.placed_ms or t.owner == i then return end
  if now_ms - t.options.placed_ms >= IGNORED_MS then redis.call('HSET', k_inst(t.owner), 'slow', 1) end
  free_task(t)
end

local function drop_question(t)
  t.options.is_asking = nil
  redis.call('ZREM', k_asking, t.n)
  redis.call('HDEL', k_task(t.n), 'result')
end

local function finish(t, status, field, value)
  remove_ready(t)
  if t.options.is_asking then drop_question(t) end
  t.options.run_at_ms, t.options.is_fixed = nil, nil
  remove_hold(t)
  discount_kind(t)
  t.status, t.finished_ms = status, now_ms
  redis.call('ZADD', k_finished, now_ms, t.n)
  if t.dead then redis.call('ZADD', k_dead, now_ms, t.n) end
  if status == 'completed' then redis.call('SETBIT', k_done, t.n, 1) end
  store_task(t, field, value)
  if redis.call('EXISTS', k_waits(t.n), k_stuck(t.n)) > 0 then settle(t.n) end -- few tasks have dependents
end

-- The time at which a task is taken from its holder.
-- Defines start_limit(t), which begins the time limit of an attempt, and save_lease(t). A task is taken back at the end
-- of its lease or of its time limit, whatever comes first. The worker ends an attempt in time, so the limit is LATE_MS
-- longer here.
local LATE_MS = 10000
local function save_lease(t)
  local until_ms = math.min(t.lease_ms > 0 and t.lease_ms or math.huge, t.options.limit_ms or math.huge)
  if until_ms < math.huge then redis.call('ZADD', k_lease, until_ms, t.n) end
end

local function start_limit(t)
  if t.options.timeout_ms then t.options.limit_ms = now_ms + t.options.timeout_ms + LATE_MS end
end
