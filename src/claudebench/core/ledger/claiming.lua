-- claiming: finds the next task for an instance, and starts it.
-- uses  task queue ownership refuse
-- KEYS  ready denied reserved sigs

-- Finds the first task of a queue that an instance can claim, in O(log n).
-- Defines first_claimable(sig, i) -> {n, rank}, or {}. A denied set is a subset of its ready set with equal scores, so
-- the first rank where the two differ has the first task that i can claim; a binary search finds it. Of the denied
-- tasks, the first DENIED_CHECKED_MAX are checked, because i can claim them again after a while.
local DENIED_CHECKED_MAX = 10

local function first_allowed(sig, i)
  local ready, denied = k_ready(sig), k_denied(sig, i)
  local low, high = 0, redis.call('ZCARD', denied)
  while low < high do
    local middle = math.floor((low + high) / 2)
    local same = redis.call('ZRANGE', ready, middle, middle)[1] == redis.call('ZRANGE', denied, middle, middle)[1]
    if same then low = middle + 1 else high = middle end
  end
  return redis.call('ZRANGE', ready, low, low, 'WITHSCORES')
end

local function first_claimable(sig, i)
  local denied = redis.call('ZRANGE', k_denied(sig, i), 0, DENIED_CHECKED_MAX - 1)
  local head = denied[1] and first_allowed(sig, i) or redis.call('ZRANGE', k_ready(sig), 0, 0, 'WITHSCORES')
  for _, n in ipairs(denied) do
    local t = load_task(n)
    if not is_denied(t, i) and (not head[1] or rank(t) < tonumber(head[2])) then return {n, rank(t)} end
  end
  return head
end

-- Finds the most urgent task that an instance can claim.
-- Defines pick(i, limits) -> t or nil; first_reserved(i) -> t or nil; and best(i, limits) -> number and rank of the
-- most urgent task that is not reserved, or nil. `heads` has the first task of each queue that `heads_of` can claim
-- from, or for a queue that must be read again only a lower bound of its rank. Between two calls for one instance, only
-- the queue of the returned task can change.
local function lower_bounds(limits)
  local found, count = {}, 0
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(limits, sig) then found[sig], count = {rank = 0}, count + 1 end
  end
  for sig, head in pairs(count > 1 and found or {}) do
    head.rank = tonumber(redis.call('ZRANGE', k_ready(sig), 0, 0, 'WITHSCORES')[2])
  end
  return found
end

local heads, heads_of
local function best(i, limits)
  if heads_of ~= i then heads, heads_of = lower_bounds(limits), i end
  while true do
    local sig, head
    for each, other in pairs(heads) do
      if not head or other.rank < head.rank then sig, head = each, other end
    end
    if not head then return nil end
    heads[sig] = {rank = 0}
    if head.n then return head.n, head.rank end
    local first = first_claimable(sig, i)
    heads[sig] = first[1] and {n = first[1], rank = tonumber(first[2])} or nil
  end
end

local function pick(i, limits)
  local reserved = redis.call('ZRANGE', k_reserved(i), 0, 0, 'WITHSCORES')
  if not has_room(i, limits) then return reserved[1] and load_task(reserved[1]) end
  local free, free_rank = best(i, limits)
  if reserved[1] and (not free or tonumber(reserved[2]) < free_rank) then return load_task(reserved[1]) end
  return free and load_task(free) or first_ignored(i, limits)
end

local function first_reserved(i)
  local n = redis.call('ZRANGE', k_reserved(i), 0, 0)[1]
  return n and load_task(n)
end

-- Starts a task, for an instance that can claim it or without an owner.
-- Defines may_begin(t, i, is_named, capacity) -> error or nil, and begin(t, i, lease_ms). Without an owner (i is ''), a
-- lease is required. A task that `is_named` by a session can be that of any person. `capacity` replaces that of i.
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
  local refusal = not_covered(limits, t.sig)
  if refusal then return refusal end
  if t.owner ~= i and is_denied(t, i) then
    return refuse(CONFLICT, 'the instance failed this task recently; other instances are preferred')
  end
  if t.owner ~= i and not has_room(i, limits) then
    return refuse(LIMIT, 'the instance has reached its capacity', 'reason', 'capacity', 'limit', limits.capacity)
  end
end

local function begin(t, i, lease_ms)
  withdraw(t, i)
  if t.owner == '' then
    remove_ready(t)
    if i == '' then t.epoch = next_epoch(t) else own_task(t, i) end
  else
    redis.call('ZREM', k_reserved(i), t.n)
    unmark_placed(t)
  end
  t.status, t.attempts, t.ready_ms = 'in_progress', t.attempts + 1, now_ms
  if lease_ms ~= '' then t.lease_ms = now_ms + lease_ms end
  start_limit(t)
  save_lease(t)
end
