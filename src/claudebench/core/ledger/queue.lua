-- queue: the queues of ready tasks, and which instance can take which task.
-- uses  task clock refuse advice_extension
-- KEYS  ready sigs denied delayed wake inst held placed component

-- Adds a ready task to its queue and wakes a waiting claim, or adds a delayed task to `delayed`. Ignores other tasks.
-- It uses pcall, since the user of the store may not have permission to publish.
local function add_ready(t)
  if t.options.run_at_ms then redis.call('ZADD', k_delayed, t.options.run_at_ms, t.n) end
  if not is_ready(t) then return end
  redis.call('ZADD', k_ready(t.sig), rank(t), t.n)
  add_count(k_sigs, t.sig, 1)
  for _, i in ipairs(t.deny) do redis.call('ZADD', k_denied(t.sig, i), rank(t), t.n) end
  redis.pcall('PUBLISH', k_wake, t.sig)
end

-- Removes a task from its queue or from `delayed`.
local function remove_ready(t)
  if t.options.run_at_ms then redis.call('ZREM', k_delayed, t.n) end
  if not is_ready(t) then return end
  redis.call('ZREM', k_ready(t.sig), t.n)
  add_count(k_sigs, t.sig, -1)
  for _, i in ipairs(t.deny) do redis.call('ZREM', k_denied(t.sig, i), t.n) end
end

-- The last DENIED_MAX instances that failed a task cannot claim it again at once.
local DENIED_MAX = 8
local DENIED_WAIT_MS = 30000

-- Returns whether instance i has failed a task and cannot claim it yet. This ends after the task has been ready for
-- DENIED_WAIT_MS, or if the clock was set back by as much.
local function is_denied(t, i)
  for _, denied in ipairs(t.deny) do
    if denied == i then return math.abs(now_ms - t.ready_ms) < DENIED_WAIT_MS end
  end
  return false
end

-- Records that instance i has failed a task. Call it before add_ready(t).
local function deny_for(t, i)
  if i == '' then return end
  for at, denied in ipairs(t.deny) do
    if denied == i then
      table.remove(t.deny, at)
      break
    end
  end
  t.deny[#t.deny + 1] = i
  if #t.deny > DENIED_MAX then table.remove(t.deny, 1) end
end

-- A task type is a role that begins with `@`, and comes first in `sig`.
local AT = 64 -- the byte of `@`

-- Returns whether an instance accepts tasks from the user in `sig`: it has a role such as `~alice`, `~owner` or `~all`.
local function takes_from(limits, sig) return limits.has['~' .. person(member_in(sig))] or limits.has['~all'] end

-- Returns whether an instance has the agent of a choice such as 'claude:haiku': it has the role `+claude`.
local function has_agent(limits, choice) return limits.has['+' .. string.match(choice, '^[^:]+')] end

-- Returns whether an instance can run the agent in `sig` now. A role such as `!claude:opus` marks a paused choice.
local function runs_agent(limits, sig)
  local choice = agent_in(sig)
  if not choice or limits.ignores_agent then return true end
  return has_agent(limits, choice) and not limits.has['!' .. choice]
end

-- Returns the roles and capacity of instance i, which other functions take as `limits`, or nil if it is not registered.
-- An instance always accepts its own user's tasks.
local function capabilities(i)
  local record = redis.call('HMGET', k_inst(i), 'roles', 'capacity', 'offline', 'deadAfterMs', 'pausedAgents')
  if not record[1] then return nil end
  local roles = record[1] .. (record[5] or '') .. '~' .. person(member_of(i)) .. ','
  local has = {}
  for role in string.gmatch(roles, '[^,]+') do has[role] = true end
  return {roles = roles, has = has, has_types = string.find(roles, ',@', 1, true) ~= nil,
    capacity = tonumber(record[2]), offline = record[3], dead_after_ms = record[4]}
end

-- Returns whether an instance can do the tasks with this signature. An instance with types gets only tasks of these
-- types, and one without gets only tasks without a type.
local function covers(limits, sig)
  local task_has_type = string.byte(sig) == AT
  if task_has_type ~= limits.has_types or not takes_from(limits, sig) then return false end
  for role in string.gmatch(needs_in(sig), '[^,]+') do
    if not limits.has[role] then return false end
  end
  return runs_agent(limits, sig)
end

-- Returns an error that explains why an instance cannot do the tasks with this signature, or nil if it can.
local function not_covered(limits, sig)
  if covers(limits, sig) then return nil end
  local type = string.match(sig, '^@[^,]+')
  if not takes_from(limits, sig) then
    local name = person(member_in(sig))
    return refuse(CONFLICT, 'the task belongs to ' .. name .. advise_on_foreign_task(name))
  elseif type and not limits.has[type] then
    return refuse(CONFLICT, 'the instance did not register the type of the task: ' .. string.sub(type, 2))
  elseif not type and limits.has_types then
    return refuse(CONFLICT, 'the instance registered types, and the task has none')
  elseif not runs_agent(limits, sig) then
    return refuse(CONFLICT, "the instance cannot run the task's agent: " .. agent_in(sig))
  end
  return refuse(CONFLICT, 'the instance does not have all roles of the task: ' .. needs_in(sig))
end

local function has_room(i, limits) return redis.call('ZCARD', k_held(i)) < limits.capacity end

-- A task is "placed" if the scheduler has reserved it for a worker. This binds only other workers: a user or an agent
-- session can still take, assign, finish or delete the task. A reservation by `task.assign` binds everyone.
local IGNORED_MS = 1000
local PLACED_CHECKED = 20

local function mark_placed(t)
  t.options.placed_ms = now_ms
  redis.call('ZADD', k_placed, now_ms, t.n)
end

local function unmark_placed(t)
  if not t.options.placed_ms then return end
  t.options.placed_ms = nil
  redis.call('ZREM', k_placed, t.n)
end

-- Returns whether a task is bound to an instance other than i. A reservation by the scheduler does not count.
local function is_taken(t, i) return t.owner ~= '' and t.owner ~= i and not t.options.placed_ms end

-- Returns a task that instance i can do and that another worker has not started within IGNORED_MS of its reservation,
-- or nil. Checks the PLACED_CHECKED oldest reservations. `age_ms` replaces IGNORED_MS.
local function first_ignored(i, limits, age_ms)
  local until_ms = now_ms - (age_ms or IGNORED_MS)
  for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '-inf', until_ms, 'LIMIT', 0, PLACED_CHECKED)) do
    local t = load_task(n)
    if t.owner ~= i and covers(limits, t.sig) and not is_denied(t, i) then return t end
  end
end

-- Returns the scheduler's strategy: 'distributed', 'centralized' or 'hybrid'. In a switchover it is 'distributed', so
-- workers never wait for a leader that has stopped.
local function scheduler()
  local state = redis.call('HMGET', k_component('scheduler'), 'strategy', 'phase')
  local strategy = state[1]
  local phase = state[2]
  if phase == 'draining' or phase == 'rolling_back' then return 'distributed' end
  return strategy or 'distributed'
end
