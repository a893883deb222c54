-- queue: the queues of ready tasks, and which instance can take which task.
-- uses  task clock refuse
-- KEYS  ready sigs denied delayed wake inst held placed component

-- The queues of tasks that can be claimed, by their roles, and the tasks in them that are denied to an instance.
-- Defines add_ready(t) and remove_ready(t). Both ignore tasks that have an owner or wait for another task. A delayed
-- task is in `delayed` instead. add_ready wakes a claim that waits for a task. It uses pcall, since the user of the
-- store may not have permission to publish.
local function add_ready(t)
  if t.options.run_at_ms then redis.call('ZADD', k_delayed, t.options.run_at_ms, t.n) end
  if not is_ready(t) then return end
  redis.call('ZADD', k_ready(t.sig), rank(t), t.n)
  redis.call('HINCRBY', k_sigs, t.sig, 1)
  for _, i in ipairs(t.deny) do redis.call('ZADD', k_denied(t.sig, i), rank(t), t.n) end
  redis.pcall('PUBLISH', k_wake, t.sig)
end

local function remove_ready(t)
  if t.options.run_at_ms then redis.call('ZREM', k_delayed, t.n) end
  if not is_ready(t) then return end
  redis.call('ZREM', k_ready(t.sig), t.n)
  if redis.call('HINCRBY', k_sigs, t.sig, -1) == 0 then redis.call('HDEL', k_sigs, t.sig) end
  for _, i in ipairs(t.deny) do redis.call('ZREM', k_denied(t.sig, i), t.n) end
end

-- Prevents the last eight instances that failed a task from claiming it again at once.
-- Defines deny_for(t, i), which must run before add_ready(t), and is_denied(t, i), which is false after the task has
-- been ready for DENIED_WAIT_MS, or if the clock was set back by as much.
local DENIED_MAX, DENIED_WAIT_MS = 8, 30000
local function is_denied(t, i)
  for _, denied in ipairs(t.deny) do
    if denied == i then return math.abs(now_ms - t.ready_ms) < DENIED_WAIT_MS end
  end
  return false
end

local function deny_for(t, i)
  if i == '' then return end
  for at, denied in ipairs(t.deny) do
    if denied == i then table.remove(t.deny, at) break end
  end
  t.deny[#t.deny + 1] = i
  if #t.deny > DENIED_MAX then table.remove(t.deny, 1) end
end

-- Checks the roles, the task types and the capacity of an instance.
-- Defines capabilities(i) -> {roles, has, has_types, capacity, offline, dead_after_ms} or nil, covers(limits, sig),
-- not_covered(limits, sig) -> error or nil, and has_room(i, limits). A task type is a role that begins with `@`, and
-- the first one in `sig`. An instance with types gets only tasks of these types, one without gets only tasks without a
-- type. takes_from(limits, sig) is true if `roles` has the person of the task, such as `~alice` or `~owner`, or `~all`.
-- The instance's own person follows from its name.
local AT = 64
local function takes_from(limits, sig) return limits.has['~' .. person(member_in(sig))] or limits.has['~all'] end
local function capabilities(i)
  local record = redis.call('HMGET', k_inst(i), 'roles', 'capacity', 'offline', 'deadAfterMs')
  if not record[1] then return nil end
  local roles, has = record[1] .. '~' .. person(member_of(i)) .. ',', {}
  for role in string.gmatch(roles, '[^,]+') do has[role] = true end
  return {roles = roles, has = has, has_types = string.find(roles, ',@', 1, true) ~= nil,
    capacity = tonumber(record[2]), offline = record[3], dead_after_ms = record[4]}
end

local function covers(limits, sig)
  if (string.byte(sig) == AT) ~= limits.has_types or not takes_from(limits, sig) then return false end
  for role in string.gmatch(needs_in(sig), '[^,]+') do
    if not limits.has[role] then return false end
  end
  return true
end

local function not_covered(limits, sig)
  if covers(limits, sig) then return nil end
  local type = string.match(sig, '^@[^,]+')
  if not takes_from(limits, sig) then
    local name = person(member_in(sig))
    return refuse(CONFLICT, 'the task belongs to ' .. name .. '; start the worker with --from ' .. name)
  elseif type and not limits.has[type] then
    return refuse(CONFLICT, 'the instance did not register the type of the task: ' .. string.sub(type, 2))
  elseif not type and limits.has_types then
    return refuse(CONFLICT, 'the instance registered types, and the task has none')
  end
  return refuse(CONFLICT, 'the instance does not have all roles of the task: ' .. needs_in(sig))
end

local function has_room(i, limits) return redis.call('ZCARD', k_held(i)) < limits.capacity end

-- Reservations by the scheduler, for workers that have not started the task yet. They bind only other workers:
-- a person or an agent session can still take, assign, finish or delete the task. Those by `task.assign` bind everyone.
--
-- Defines mark_placed(t), unmark_placed(t), is_taken(t, i), which is true if t is bound to another instance than i, and
-- first_ignored(i, limits) -> t or nil: a task that i can do, and that its worker has not started within IGNORED_MS. It
-- checks the PLACED_CHECKED oldest reservations.
local IGNORED_MS, PLACED_CHECKED = 1000, 20
local function mark_placed(t)
  t.options.placed_ms = now_ms
  redis.call('ZADD', k_placed, now_ms, t.n)
end

local function unmark_placed(t)
  if not t.options.placed_ms then return end
  t.options.placed_ms = nil
  redis.call('ZREM', k_placed, t.n)
end

local function is_taken(t, i) return t.owner ~= '' and t.owner ~= i and not t.options.placed_ms end

local function first_ignored(i, limits)
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '-inf', now_ms - IGNORED_MS, 'LIMIT', 0, PLACED_CHECKED)) do
    local t = load_task(n)
    if t.owner ~= i and covers(limits, t.sig) and not is_denied(t, i) then return t end
  end
end

-- The strategy of the component `scheduler`.
-- Defines scheduler() -> 'distributed', 'centralized' or 'hybrid'. During a switchover it is 'distributed', so that
-- workers never wait for a leader that has stopped.
local function scheduler()
  local state = redis.call('HMGET', k_component('scheduler'), 'strategy', 'phase')
  local is_stopping = state[2] == 'draining' or state[2] == 'rolling_back'
  return not is_stopping and state[1] or 'distributed'
end
