-- sweep: releases the tasks of dead instances and of expired leases, and ends delays. Limited per call.
-- when  sweep_is_due
-- needs  clock event sweep_due
-- uses  queue ownership task attempts dependencies expiry instance_extension
-- KEYS  alive inst lease sigs ready delayed meta held offline freeing placed

-- The shift functions move deadlines after a pause of the store or a step of the clock. `gap_ms` is the time since the
-- last sweep, which is negative if the clock was set back. Each moves at most the SHIFTED_MAX latest entries.
local SHIFTED_MAX = 1000
local QUEUE_STEP_MS = 60000 -- 1 minute

-- Extends heartbeat deadlines by a pause, but to no more than the instance's deadAfterMs from now.
local function shift_deadlines(gap_ms)
  local latest = redis.call('ZREVRANGE', k_alive, 0, SHIFTED_MAX - 1, 'WITHSCORES')
  for at = 1, #latest, 2 do
    local i = latest[at]
    local deadline_ms = latest[at + 1]
    local longest_ms = now_ms + (redis.call('HGET', k_inst(i), 'deadAfterMs') or 0)
    redis.call('ZADD', k_alive, math.min(deadline_ms + math.max(gap_ms, 0), longest_ms), i)
  end
end

-- Moves the time limits of attempts by the gap. Leases move only if the clock was set back.
local function shift_leases(gap_ms)
  for _, n in ipairs(redis.call('ZREVRANGE', k_lease, 0, SHIFTED_MAX - 1)) do
    local t = load_task(n)
    if t.lease_ms > 0 then t.lease_ms = t.lease_ms + math.min(gap_ms, 0) end
    if t.options.limit_ms then t.options.limit_ms = t.options.limit_ms + gap_ms end
    if gap_ms < 0 or t.options.limit_ms then
      save_lease(t)
      store_task(t)
    end
  end
end

-- Moves the start of delayed tasks by the gap. A task with `runAt` keeps its time.
local function shift_delays(gap_ms)
  for _, n in ipairs(redis.call('ZREVRANGE', k_delayed, 0, SHIFTED_MAX - 1)) do
    local t = load_task(n)
    if not t.options.is_fixed then
      t.options.run_at_ms = t.options.run_at_ms + gap_ms
      add_ready(t)
      store_task(t)
    end
  end
end

-- Requeues the tasks that were queued in the future because the clock was set back. They would otherwise come last.
local function shift_queues(gap_ms)
  if gap_ms >= -QUEUE_STEP_MS then return end
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    for _, n in ipairs(redis.call('ZREVRANGE', k_ready(sig), 0, SHIFTED_MAX - 1)) do
      local t = load_task(n)
      if t.queued_ms > now_ms then
        remove_ready(t)
        t.queued_ms = now_ms
        add_ready(t)
        store_task(t)
      end
    end
  end
end

local DELAYS_MAX = 100

-- Queues up to DELAYS_MAX tasks whose delay is over.
local function end_delays()
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_delayed, '-inf', now_ms, 'LIMIT', 0, DELAYS_MAX)) do
    local t = load_task(n)
    remove_ready(t)
    t.options.run_at_ms = nil
    t.options.is_fixed = nil
    t.ready_ms = now_ms
    if not t.was_released then t.queued_ms = now_ms end
    add_ready(t)
    store_task(t)
    emit('task.delay_ended', 't-' .. t.n, '{' .. task_fields(t) .. '}')
  end
end

-- Releases the tasks of dead instances and tasks with an expired lease, and ends delays. Idempotent, and limited per
-- call. An outage of the store must not expire instances: after an unusual gap of more than SWEEP_GAP_MS, or if the
-- clock was set back, each instance has the rest of its time, but at least min(GRACE_MS, its deadAfterMs), to send a
-- heartbeat. Leases are extended by GRACE_MS. A gap is usual if the last one was half as long: a busy server sweeps
-- less often. So is one that a server has announced by postponing the sweeps.
local SWEEP_GAP_MS = 2000
local GRACE_MS = 5000
local OFFLINE_KEPT_MS = 86400000 -- 1 day
local INSTANCES_MAX = 10
local TASKS_MAX = 100
local PLACED_MAX = 1000

-- Marks instance i as offline and releases up to `budget` of its tasks. Returns how many tasks it handled.
local function declare_dead(i, budget)
  local released = {}
  local held = redis.call('ZRANGE', k_held(i), 0, budget - 1)
  for _, n in ipairs(held) do
    local t = load_task(n)
    lose_task(t, 'owner died')
    if is_free(t) then released[#released + 1] = '"t-' .. n .. '"' end
  end
  local was_online = redis.call('HSETNX', k_inst(i), 'offline', now_ms) == 1
  local released_before = ''
  if not was_online then released_before = redis.call('HGET', k_inst(i), 'released') or '' end
  redis.call('HSET', k_inst(i), 'released', released_before .. table.concat(released, ' ') .. ' ')
  if redis.call('EXISTS', k_held(i)) == 0 then redis.call('ZREM', k_alive, i) end
  if was_online then
    redis.call('ZADD', k_offline, now_ms, i)
    after_instance_ended(i, true)
    emit('instance.offline', i, '{"instanceId":"' .. i .. '","released":[' .. table.concat(released, ',') .. ']}')
  end
  return #held
end

local caller_actor = actor
local caller_meta = meta
-- The events of a sweep are not the caller's.
actor = ''
meta = ''
local postponed_ms = gap_ms > SWEEP_GAP_MS and tonumber(redis.call('HGET', k_meta, 'postponed')) or 0
local was_postponed = now_ms <= postponed_ms
-- A heartbeat does not sweep, so it can have added an earlier deadline, and an outage can have followed.
if was_postponed and redis.call('ZCOUNT', k_alive, '-inf', postponed_ms) == 0 then gap_ms = 0 end
if gap_ms > math.max(SWEEP_GAP_MS, 2 * last_gap_ms) or gap_ms < 0 or now_ms < grace_from then
  grace_from = now_ms
  redis.call('HSET', k_meta, 'graceFrom', now_ms)
  shift_deadlines(gap_ms)
  shift_leases(gap_ms)
end
if gap_ms < 0 then
  shift_delays(gap_ms)
  shift_queues(gap_ms)
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '(' .. now_ms, '+inf', 'LIMIT', 0, PLACED_MAX)) do
    withdraw(load_task(n), '')
  end
end
redis.call('HSET', k_meta, 'lastSweep', now_ms, 'lastGap', was_postponed and 0 or gap_ms, 'postponed', 0)
local expired = redis.call('ZRANGEBYSCORE', k_offline, '-inf', now_ms - OFFLINE_KEPT_MS, 'LIMIT', 0, INSTANCES_MAX)
if expired[1] and may_expire() then
  for _, i in ipairs(expired) do
    redis.call('ZREM', k_offline, i)
    redis.call('UNLINK', k_inst(i))
  end
end
local budget = TASKS_MAX
for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_alive, '-inf', now_ms, 'LIMIT', 0, INSTANCES_MAX)) do
  local grace_ms = math.min(GRACE_MS, tonumber(redis.call('HGET', k_inst(i), 'deadAfterMs') or 0))
  if budget > 0 and now_ms >= grace_from + grace_ms then budget = budget - declare_dead(i, budget) end
end
local leases_max = now_ms >= grace_from + GRACE_MS and math.max(budget, 0) or 0
for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_lease, '-inf', now_ms, 'LIMIT', 0, leases_max)) do
  local t = load_task(n)
  if (t.options.limit_ms or math.huge) <= now_ms then exceed_limit(t) else lose_task(t, 'lease over') end
end
end_delays()
local freeing = redis.call('SRANDMEMBER', k_freeing)
if freeing then settle(freeing) end
actor = caller_actor
meta = caller_meta
