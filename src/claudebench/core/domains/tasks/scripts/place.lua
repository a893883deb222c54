-- place: reserves tasks for the workers with the least load. Only the leader of the workspace can do this.
-- Assessment: ASSIGN_TASK_WITH_LOAD_BALANCING
--
-- flags  allow-oom
-- uses  presence sweep queue claiming clock ownership term refuse event
-- KEYS  sigs placed reserved wake alive session held inst
-- ARGV  given_ms actor meta server term asking
-- First it reserves the ready tasks. When none is left for the workers with room, reservations move from workers with a
-- high load to those with a low one: at once to workers in `asking` (ids, separated by spaces), to others after a
-- second. Returns 1 if another call may find more, else 0. Fails with STALE if another server leads. It does nothing
-- while the strategy in force is `distributed`, so a server that missed a switchover cannot act by the old one.

local WORKERS_MAX = 1000
local SLOW_CHECKED = 100

-- Returns up to WORKERS_MAX live workers, without agent sessions, as {i, limits, is_slow, held, reserved}.
-- Some instances never claim. A worker is slow if it ignores one of the SLOW_CHECKED oldest reservations, or has lost
-- a reservation (its field `slow`) and has not claimed since.
local function live_workers()
  local workers = {}
  local slow = {}
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '-inf', now_ms - IGNORED_MS, 'LIMIT', 0, SLOW_CHECKED)) do
    slow[load_task(n).owner] = true
  end
  for _, i in ipairs(redis.call('ZREVRANGEBYSCORE', k_alive, '+inf', '(' .. now_ms, 'LIMIT', 0, WORKERS_MAX)) do
    local limits = redis.call('EXISTS', k_session(i)) == 0 and capabilities(i)
    if limits and not limits.offline then
      local is_slow = slow[i] or redis.call('HEXISTS', k_inst(i), 'slow') == 1
      workers[#workers + 1] = {i = i, limits = limits, is_slow = is_slow,
        held = redis.call('ZCARD', k_held(i)), reserved = redis.call('ZCARD', k_reserved(i))}
    end
  end
  return workers
end

-- Returns the share of the worker's capacity that is used with `more` further tasks. Slow workers rank last.
local function load(worker, more)
  local penalty = worker.is_slow and 1 or 0
  return (worker.held + more) / worker.limits.capacity + penalty
end

-- Returns the worker with free capacity and the lowest load, or nil. The lower id wins a tie. The keys of `skipped`
-- are workers and sets of roles to leave out.
local function least_loaded(workers, skipped)
  local chosen
  local lowest
  for _, worker in ipairs(workers) do
    if worker.held < worker.limits.capacity and not skipped[worker] and not skipped[worker.limits.roles] then
      local worker_load = load(worker, 0)
      if not chosen or worker_load < lowest or (worker_load == lowest and worker.i < chosen.i) then
        chosen = worker
        lowest = worker_load
      end
    end
  end
  return chosen
end

-- Returns the most urgent ready task that the worker can claim, or nil.
local function next_ready(worker)
  local n = best(worker.i, worker.limits)
  return n and load_task(n)
end

-- Returns whether any queue has tasks for the worker's roles.
local function has_queue(worker)
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(worker.limits, sig) then return true end
  end
  return false
end

-- Returns a reserved task to move from the busiest worker to this one, or nil if that would not lower the highest
-- load. The task must have been reserved by `before_ms`, and be among the SPARE_CHECKED least urgent.
local SPARE_CHECKED = 10
local function take_spare(worker, workers, before_ms)
  local busiest = nil
  local highest = load(worker, 1)
  for _, other in ipairs(workers) do
    if other.reserved > 0 and load(other, 0) > highest then
      busiest = other
      highest = load(other, 0)
    end
  end
  if not busiest then return nil end
  for _, n in ipairs(redis.call('ZREVRANGE', k_reserved(busiest.i), 0, SPARE_CHECKED - 1)) do
    local t = load_task(n)
    local placed_ms = t.options.placed_ms -- nil if `task.assign` reserved the task, which only its worker may do
    if placed_ms and placed_ms <= before_ms and covers(worker.limits, t.sig) and not is_denied(t, worker.i) then
      busiest.held = busiest.held - 1
      busiest.reserved = busiest.reserved - 1
      return t
    end
  end
end

local TASKS_MAX = 50
local READS_MAX = 2500 -- a reservation reads the head of each queue
local leads, refusal = holds_term('leader', server, term)
if not leads then return refusal end
if scheduler() == 'distributed' or redis.call('EXISTS', k_sigs, k_placed) == 0 then return 0 end

local workers = live_workers()
local count = 0
local function reserve(t, worker)
  withdraw(t, '')
  remove_ready(t)
  own_task(t, worker.i)
  redis.call('ZADD', k_reserved(worker.i), rank(t), t.n)
  mark_placed(t)
  store_task(t)
  emit('task.assigned', 't-' .. t.n, '{' .. task_fields(t) .. '}')
  redis.pcall('PUBLISH', k_wake, 'instance ' .. worker.i)
  worker.held = worker.held + 1
  worker.reserved = worker.reserved + 1
  count = count + 1
end

-- Gives ready tasks to the least loaded workers, one at a time.
local function reserve_ready(reserved_max)
  local skipped = {}
  local worker = least_loaded(workers, skipped)
  while worker and count < reserved_max and redis.call('EXISTS', k_sigs) == 1 do
    local t = next_ready(worker)
    if t then reserve(t, worker)
    elseif has_queue(worker) then skipped[worker] = true -- it has failed all of these tasks
    else skipped[worker.limits.roles] = true end
    worker = least_loaded(workers, skipped)
  end
end

local function move_spare(worker, before_ms)
  local t = take_spare(worker, workers, before_ms)
  if t then reserve(t, worker) end
  return t
end

local ready_max = math.min(TASKS_MAX, READS_MAX / (redis.call('HLEN', k_sigs) + 1))
reserve_ready(ready_max)
if count >= ready_max then return 1 end

-- Workers that found no task take over reservations at once.
for _, worker in ipairs(workers) do
  local is_asking = string.find(' ' .. asking .. ' ', ' ' .. worker.i .. ' ', 1, true)
  if is_asking and count < TASKS_MAX then
    while worker.held < worker.limits.capacity and move_spare(worker, now_ms) do end
    if worker.held < worker.limits.capacity and worker.reserved == 0 then
      local ignored = first_ignored(worker.i, worker.limits)
      if ignored then reserve(ignored, worker) end
    end
  end
end

-- The others take over only reservations that have been ignored for a while.
local worker = least_loaded(workers, {})
while worker and not worker.is_slow and count < TASKS_MAX and move_spare(worker, now_ms - IGNORED_MS) do
  worker = least_loaded(workers, {})
end
return count >= TASKS_MAX and 1 or 0
