-- wait_reasons: why a task has not started.
-- uses  queue task
-- KEYS  task waits stuck alive ready sigs session role inst

-- Returns the numbers of the dependencies that task n still waits for, separated by spaces, or false if there are none.
-- `row` is packed, and `dependencies` is the task's field `deps`.
local WAITING = 16 -- position in the row, see store_task
local function waits_for(n, row, dependencies)
  if not dependencies or cmsgpack.unpack(row)[WAITING] == 0 then return false end
  local open = {}
  for dependency in string.gmatch(dependencies, '%d+') do
    if redis.call('SISMEMBER', k_waits(dependency), n) + redis.call('SISMEMBER', k_stuck(dependency), n) > 0 then
      open[#open + 1] = dependency
    end
  end
  return table.concat(open, ' ')
end

-- Returns the task numbers in `text`, followed by all that they wait for, breadth first; at most FOLLOWED_MAX.
local FOLLOWED_MAX = 200
local function with_dependencies(text)
  local tasks = {}
  local seen = {}
  local function add(numbers)
    for n in string.gmatch(numbers or '', '%d+') do
      if not seen[n] and #tasks < FOLLOWED_MAX then
        seen[n] = true
        tasks[#tasks + 1] = n
      end
    end
  end
  add(text)
  for _, n in ipairs(tasks) do add(waits_for(n, unpack(redis.call('HMGET', k_task(n), 'row', 'deps')))) end
  return tasks
end

local CANDIDATES_MAX = 200
local WRONG_TYPE_DISTANCE = 100 -- more than any number of missing roles

local function missing_roles(limits, sig)
  local names = {}
  for role in string.gmatch(needs_in(sig), '[^,]+') do
    if not limits.has[role] then names[#names + 1] = role end
  end
  return names
end

-- The number of more urgent tasks that the instance i can claim, too.
local function count_before(t, i)
  local limits = capabilities(i)
  local before = 0
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(limits, sig) then
      before = before + redis.call('ZCOUNT', k_ready(sig), '-inf', '(' .. string.format('%d', rank(t)))
    end
  end
  return before
end

-- Returns what keeps instance i, which has the right type and roles, from claiming the task: 'able' for nothing.
local function candidate_state(t, i, limits)
  if redis.call('EXISTS', k_session(i)) == 1 then return 'session' end
  if redis.call('HGET', k_inst(i), 'claims') == '0' then return 'worker_paused' end
  if is_denied(t, i) then return 'denied' end
  return has_room(i, limits) and 'able' or 'capacity'
end

-- Describes an instance that has the task's type and roles, but whose agent is missing or paused.
local function describe_agent_mismatch(t, i, limits)
  if not has_agent(limits, agent_in(t.sig)) then return {reason = 'agent', instances = {i}, distance = 0} end
  return {reason = 'agent_paused', instances = {i}, pause = redis.call('HGET', k_inst(i), 'pause'), distance = -1}
end

-- Describes what instance i lacks to claim the task. The lower its `distance`, the better it matches.
local function describe_mismatch(t, i, limits)
  local missing = missing_roles(limits, t.sig)
  local task_type = string.match(t.sig, '^@[^,]+')
  local neither_has_type = not task_type and not limits.has_types
  if neither_has_type or limits.has[task_type] then
    if #missing == 0 then return describe_agent_mismatch(t, i, limits) end
    return {reason = 'roles', instances = {i}, roles = missing, distance = #missing}
  end
  return {reason = 'type', instances = {i}, roles = missing, distance = #missing + WRONG_TYPE_DISTANCE}
end

-- Describes why the task waits for these instances, which all have the same candidate_state.
local function describe_candidates(t, state, instances)
  local before = count_before(t, instances[1])
  local reason = state
  local until_ms = t.ready_ms + DENIED_WAIT_MS
  if state == 'able' and scheduler() == 'centralized' then
    reason = 'leader'
    until_ms = tonumber(redis.call('HGET', k_role('leader'), 'untilMs') or 0)
  elseif state == 'able' then
    reason = before > 0 and 'queue' or 'next'
  end
  local pause = redis.call('HGET', k_inst(instances[1]), 'pause') or nil
  return {reason = reason, instances = instances, before = before, until_ms = until_ms, pause = pause}
end

-- Returns why no instance has claimed a ready task, as a `TaskReason` (explanation.py). It checks at most
-- CANDIDATES_MAX live instances. Agent sessions come last, since they take tasks only when their user wants it.
local function explain_ready(t)
  local candidates = {able = {}, capacity = {}, denied = {}, worker_paused = {}, session = {}}
  local nearest
  local alive = redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf', 'LIMIT', 0, CANDIDATES_MAX)
  for _, i in ipairs(alive) do
    local limits = capabilities(i)
    if covers(limits, t.sig) then
      table.insert(candidates[candidate_state(t, i, limits)], i)
    elseif takes_from(limits, t.sig) then
      local mismatch = describe_mismatch(t, i, limits)
      if not nearest or mismatch.distance < nearest.distance then nearest = mismatch end
    end
  end
  for _, state in ipairs({'able', 'capacity', 'denied', 'worker_paused', 'session'}) do
    if candidates[state][1] then return describe_candidates(t, state, candidates[state]) end
  end
  if nearest then return nearest end
  if alive[1] or member_in(t.sig) ~= '' then return {reason = 'member'} end
  return {reason = 'no_worker'}
end
