-- claiming: finds the next task for an instance, and starts it.
-- uses  task queue ownership refuse task_extension
-- KEYS  ready denied reserved sigs held

local DENIED_CHECKED_MAX = 10

-- Returns {n, rank} of the first task in a queue that is not in instance i's denied set, or {}. The denied set is a
-- subset of the queue with equal scores, so a binary search finds the first index at which they differ.
local function first_allowed(sig, i)
  local ready = k_ready(sig)
  local denied = k_denied(sig, i)
  local low = 0
  local high = redis.call('ZCARD', denied)
  while low < high do
    local middle = math.floor((low + high) / 2)
    local same = redis.call('ZRANGE', ready, middle, middle)[1] == redis.call('ZRANGE', denied, middle, middle)[1]
    if same then low = middle + 1 else high = middle end
  end
  return redis.call('ZRANGE', ready, low, low, 'WITHSCORES')
end

-- Returns {n, rank} of the first task in a queue that instance i can claim, or {}. A denial ends after a while, so the
-- first DENIED_CHECKED_MAX denied tasks are checked too.
local function first_claimable(sig, i)
  local denied = redis.call('ZRANGE', k_denied(sig, i), 0, DENIED_CHECKED_MAX - 1)
  local head = denied[1] and first_allowed(sig, i) or redis.call('ZRANGE', k_ready(sig), 0, 0, 'WITHSCORES')
  for _, n in ipairs(denied) do
    local t = load_task(n)
    if not is_denied(t, i) and (not head[1] or rank(t) < tonumber(head[2])) then return {n, rank(t)} end
  end
  return head
end

-- Returns sig -> {rank} for each queue that an instance can serve. No task in the queue has a lower rank.
local function lower_bounds(limits)
  local bounds = {}
  local count = 0
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(limits, sig) then
      bounds[sig] = {rank = 0}
      count = count + 1
    end
  end
  if count <= 1 then return bounds end -- there is nothing to compare
  for sig, head in pairs(bounds) do
    head.rank = tonumber(redis.call('ZRANGE', k_ready(sig), 0, 0, 'WITHSCORES')[2])
  end
  return bounds
end

-- A cache for the instance `heads_of`. For each queue, `heads` has its first claimable task as {n, rank}, or only a
-- lower bound {rank} if the queue must be read. Between two calls of `best`, only the returned task's queue can change.
local heads
local heads_of

-- Returns the number and rank of the most urgent unreserved task that instance i can claim, or nil. It takes the queue
-- with the lowest rank. If that rank is only a bound, it reads the queue and compares again.
local function best(i, limits)
  if heads_of ~= i then
    heads = lower_bounds(limits)
    heads_of = i
  end
  while true do
    local sig
    local head
    for other_sig, other in pairs(heads) do
      if not head or other.rank < head.rank then
        sig = other_sig
        head = other
      end
    end
    if not head then return nil end
    heads[sig] = {rank = 0}
    if head.n then return head.n, head.rank end
    local first = first_claimable(sig, i)
    heads[sig] = first[1] and {n = first[1], rank = tonumber(first[2])} or nil
  end
end

-- Returns the most urgent task that instance i can claim, or nil. At full capacity, only its reservations count.
local function pick(i, limits)
  local reserved = redis.call('ZRANGE', k_reserved(i), 0, 0, 'WITHSCORES')
  local reserved_n = reserved[1]
  local reserved_rank = reserved[2]
  if not has_room(i, limits) then return reserved_n and load_task(reserved_n) end
  local free, free_rank = best(i, limits)
  if reserved_n and (not free or tonumber(reserved_rank) < free_rank) then return load_task(reserved_n) end
  return free and load_task(free) or first_ignored(i, limits)
end

local MERGED_QUEUES_MAX = 8

-- Returns the numbers of up to `count` tasks from the queues, as repeated calls of `pick` would, and how many tasks
-- instance i has room for. Returns nil if only `pick` can choose: i has reservations, denied tasks or many queues.
local function pick_many(i, limits, count)
  local sigs = {}
  local exceptions = {k_reserved(i)}
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(limits, sig) then
      if #sigs == MERGED_QUEUES_MAX then return nil end
      sigs[#sigs + 1] = sig
      exceptions[#exceptions + 1] = k_denied(sig, i)
    end
  end
  if redis.call('EXISTS', unpack(exceptions)) > 0 then return nil end
  local room = math.min(count, limits.capacity - redis.call('ZCARD', k_held(i)))
  if room <= 0 then return {}, 0 end
  if #sigs == 1 then return redis.call('ZRANGE', k_ready(sigs[1]), 0, room - 1), room end

  local numbers = {}
  local ranks = {}
  for _, sig in ipairs(sigs) do
    local first = redis.call('ZRANGE', k_ready(sig), 0, room - 1, 'WITHSCORES')
    for at = 1, #first, 2 do
      numbers[#numbers + 1] = first[at]
      ranks[first[at]] = tonumber(first[at + 1])
    end
  end
  table.sort(numbers, function(a, b) return ranks[a] < ranks[b] end)
  return {unpack(numbers, 1, math.min(#numbers, room))}, room
end

-- Returns the most urgent task that is reserved for instance i, or nil.
local function first_reserved(i)
  local n = redis.call('ZRANGE', k_reserved(i), 0, 0)[1]
  return n and load_task(n)
end

-- Returns an error if instance i cannot start a task, else nil. i is '' for a start without an owner. With `is_named`,
-- a session has requested this very task, which may then belong to any user and name any agent.
-- `capacity` overrides the instance's.
local function may_begin(t, i, is_named, capacity)
  local limits = i ~= '' and capabilities(i)
  if t.status ~= 'pending' then return refuse(CONFLICT, 'the task is ' .. t.status, 'status', t.status) end
  if t.options.is_asking then return refuse_asking(t) end
  if t.waiting > 0 then return refuse(CONFLICT, 'the task waits for other tasks', 'waitsFor', t.waiting) end
  if t.options.run_at_ms then return refuse(CONFLICT, 'the task is delayed', 'runAtMs', t.options.run_at_ms) end
  if is_taken(t, i) then return refuse(CONFLICT, 'the task is reserved for ' .. t.owner, 'assignedTo', t.owner) end
  if i == '' then return nil end
  if not limits then return refuse(NOT_FOUND, 'the instance does not exist', 'instanceId', i) end
  if limits.offline then return refuse(CONFLICT, 'the instance is offline', 'instanceId', i) end
  limits.capacity = capacity or limits.capacity
  if is_named then limits.has['~all'] = true end
  limits.ignores_agent = is_named
  local refusal = not_covered(limits, t.sig)
  if refusal then return refusal end
  if t.owner ~= i and is_denied(t, i) then
    return refuse(CONFLICT, 'the instance failed this task recently; other instances are preferred')
  end
  if t.owner ~= i and not has_room(i, limits) then
    return refuse(LIMIT, 'the instance has reached its capacity', 'reason', 'capacity', 'limit', limits.capacity)
  end
end

-- Starts an attempt by instance i. Without an owner (i is ''), a lease is required. The caller stores the task.
local function begin(t, i, lease_ms)
  withdraw(t, i)
  if t.owner == '' then
    remove_ready(t)
    if i == '' then t.epoch = next_epoch(t) else own_task(t, i) end
  else
    redis.call('ZREM', k_reserved(i), t.n)
    unmark_placed(t)
  end
  t.status = 'in_progress'
  t.attempts = t.attempts + 1
  t.ready_ms = now_ms
  if lease_ms ~= '' then t.lease_ms = now_ms + lease_ms end
  start_limit(t)
  save_lease(t)
end
