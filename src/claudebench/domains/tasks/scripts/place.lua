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

-- The live workers and their load, the number of tasks that they hold divided by their capacity.
-- Defines live_workers() -> {{i, limits, held, reserved, is_slow}, ...}, at most the WORKERS_MAX that sent a command
-- last, without agent sessions; load(w, more), the load with `more` further tasks; and least_loaded(workers, skipped)
-- -> one that has room, or nil. `skipped` has workers and roles to leave out. Of equal workers, the one is chosen whose
-- id comes first. Slow workers come last: those that have one of the SLOW_CHECKED oldest reservations, or lost one
-- (`slow`) and have not claimed since. Some instances never claim.
local WORKERS_MAX, SLOW_CHECKED = 1000, 100
local function live_workers()
  local found, slow = {}, {}
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '-inf', now_ms - IGNORED_MS, 'LIMIT', 0, SLOW_CHECKED)) do
    slow[load_task(n).owner] = true
  end
  for _, i in ipairs(redis.call('ZREVRANGEBYSCORE', k_alive, '+inf', '(' .. now_ms, 'LIMIT', 0, WORKERS_MAX)) do
    local limits = redis.call('EXISTS', k_session(i)) == 0 and capabilities(i)
    if limits and not limits.offline then
      found[#found + 1] = {i = i, limits = limits, is_slow = slow[i] or redis.call('HEXISTS', k_inst(i), 'slow') == 1,
        held = redis.call('ZCARD', k_held(i)), reserved = redis.call('ZCARD', k_reserved(i))}
    end
  end
  return found
end

local function load(w, more) return (w.held + more) / w.limits.capacity + (w.is_slow and 1 or 0) end

local function least_loaded(workers, skipped)
  local found, lowest
  for _, w in ipairs(workers) do
    if w.held < w.limits.capacity and not skipped[w] and not skipped[w.limits.roles] then
      local own = load(w, 0)
      if not found or own < lowest or own == lowest and w.i < found.i then found, lowest = w, own end
    end
  end
  return found
end

-- Finds the next task for a worker with a low load.
-- Defines next_ready(w) -> the most urgent ready task that w can claim, or nil; has_queue(w) -> whether any queue has
-- tasks for its roles; and take_spare(w, workers, before_ms) -> a task that is reserved for the worker with the highest
-- load, or nil if moving a task would not lower the highest load. It must have been reserved before `before_ms`, and be
-- one of the SPARE_CHECKED least urgent.
local SPARE_CHECKED = 10
local function next_ready(w)
  local n = best(w.i, w.limits)
  return n and load_task(n)
end

local function has_queue(w)
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(w.limits, sig) then return true end
  end
  return false
end

local function take_spare(w, workers, before_ms)
  local busiest, highest = nil, load(w, 1)
  for _, other in ipairs(workers) do
    if other.reserved > 0 and load(other, 0) > highest then busiest, highest = other, load(other, 0) end
  end
  for _, n in ipairs(busiest and redis.call('ZREVRANGE', k_reserved(busiest.i), 0, SPARE_CHECKED - 1) or {}) do
    local t = load_task(n)
    local placed_ms = t.options.placed_ms -- nil if `task.assign` reserved the task, which only its worker may do
    if placed_ms and placed_ms <= before_ms and covers(w.limits, t.sig) and not is_denied(t, w.i) then
      busiest.held, busiest.reserved = busiest.held - 1, busiest.reserved - 1
      return t
    end
  end
end

local TASKS_MAX, READS_MAX = 50, 2500 -- a reservation reads the head of each queue
local leads, refusal = holds_term('leader', server, term)
if not leads then return refusal end
if scheduler() == 'distributed' or redis.call('EXISTS', k_sigs, k_placed) == 0 then return 0 end

local workers, count = live_workers(), 0
local function reserve(t, w)
  withdraw(t, '')
  remove_ready(t)
  own_task(t, w.i)
  redis.call('ZADD', k_reserved(w.i), rank(t), t.n)
  mark_placed(t)
  store_task(t)
  emit('task.assigned', 't-' .. t.n, '{' .. task_members(t) .. '}')
  redis.pcall('PUBLISH', k_wake, 'instance ' .. w.i)
  w.held, w.reserved, count = w.held + 1, w.reserved + 1, count + 1
end

local function reserve_ready(reserved_max)
  local skipped = {}
  local w = least_loaded(workers, skipped)
  while w and count < reserved_max and redis.call('EXISTS', k_sigs) == 1 do
    local t = next_ready(w)
    if t then reserve(t, w)
    elseif has_queue(w) then skipped[w] = true -- it has failed all of these tasks
    else skipped[w.limits.roles] = true end
    w = least_loaded(workers, skipped)
  end
end

local function move_spare(w, before_ms)
  local t = take_spare(w, workers, before_ms)
  if t then reserve(t, w) end
  return t
end

local ready_max = math.min(TASKS_MAX, READS_MAX / (redis.call('HLEN', k_sigs) + 1))
reserve_ready(ready_max)
if count >= ready_max then return 1 end
for _, w in ipairs(workers) do
  if string.find(' ' .. asking .. ' ', ' ' .. w.i .. ' ', 1, true) and count < TASKS_MAX then
    while w.held < w.limits.capacity and move_spare(w, now_ms) do end
    local ignored = w.held < w.limits.capacity and w.reserved == 0 and first_ignored(w.i, w.limits)
    if ignored then reserve(ignored, w) end
  end
end
local w = least_loaded(workers, {})
while w and not w.is_slow and count < TASKS_MAX and move_spare(w, now_ms - IGNORED_MS) do
  w = least_loaded(workers, {})
end
return count >= TASKS_MAX and 1 or 0
