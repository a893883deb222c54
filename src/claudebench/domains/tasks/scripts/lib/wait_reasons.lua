-- wait_reasons: why a task has not started.
-- uses  queue task
-- KEYS  task waits stuck alive ready sigs session role inst

-- The dependencies that a task still waits for.
-- Defines waits_for(n, row, dependencies) -> their numbers, separated by spaces, or false. `row` is packed,
-- `dependencies` is the field `deps` of the task.
local WAITING = 16 -- position in the row, see store_task
local function waits_for(n, row, dependencies)
  if not dependencies or cmsgpack.unpack(row)[WAITING] == 0 then return false end
  local found = {}
  for each in string.gmatch(dependencies, '%d+') do
    if redis.call('SISMEMBER', k_waits(each), n) + redis.call('SISMEMBER', k_stuck(each), n) > 0 then
      found[#found + 1] = each
    end
  end
  return table.concat(found, ' ')
end

-- Defines with_dependencies(text) -> the task numbers in `text`, then all for which they wait; at most FOLLOWED_MAX.
local FOLLOWED_MAX = 200
local function with_dependencies(text)
  local found, seen = {}, {}
  local function add(numbers)
    for n in string.gmatch(numbers or '', '%d+') do
      if not seen[n] and #found < FOLLOWED_MAX then seen[n], found[#found + 1] = true, n end
    end
  end
  add(text)
  for _, n in ipairs(found) do add(waits_for(n, unpack(redis.call('HMGET', k_task(n), 'row', 'deps')))) end
  return found
end

-- Why no instance has claimed a ready task.
-- Defines explain_ready(t) -> reason and details, see `TaskReason` (domains/tasks/explanation.py). It checks at most
-- CANDIDATES_MAX live instances. Agent sessions come last, since they take tasks only when their user wants it.
local CANDIDATES_MAX, ROLES_MAX = 200, 100
local function missing_roles(limits, sig)
  local names = {}
  for role in string.gmatch(needs_in(sig), '[^,]+') do
    if not limits.has[role] then names[#names + 1] = role end
  end
  return names
end

-- The number of more urgent tasks that the instance i can claim, too.
local function count_before(t, i)
  local limits, before = capabilities(i), 0
  for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
    if covers(limits, sig) then
      before = before + redis.call('ZCOUNT', k_ready(sig), '-inf', '(' .. string.format('%d', rank(t)))
    end
  end
  return before
end

local function explain_ready(t)
  local found, nearest = {able = {}, capacity = {}, denied = {}, worker_paused = {}, session = {}}, nil
  local alive = redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf', 'LIMIT', 0, CANDIDATES_MAX)
  for _, i in ipairs(alive) do
    local limits = capabilities(i)
    if covers(limits, t.sig) then
      local state = is_denied(t, i) and 'denied' or has_room(i, limits) and 'able' or 'capacity'
      if redis.call('HGET', k_inst(i), 'claims') == '0' then state = 'worker_paused' end
      table.insert(found[redis.call('EXISTS', k_session(i)) == 1 and 'session' or state], i)
    elseif takes_from(limits, t.sig) then
      local missing = missing_roles(limits, t.sig)
      local has_type = limits.has[string.match(t.sig, '^@[^,]+')] or string.byte(t.sig) ~= AT and not limits.has_types
      local distance = #missing + (has_type and 0 or ROLES_MAX)
      if not nearest or distance < nearest.distance then
        nearest = {reason = has_type and 'roles' or 'type', instances = {i}, roles = missing, distance = distance}
      end
    end
  end
  for _, reason in ipairs({'able', 'capacity', 'denied', 'worker_paused', 'session'}) do
    local instances = found[reason]
    if instances[1] then
      local before = count_before(t, instances[1])
      if reason == 'able' then
        reason = scheduler() == 'centralized' and 'leader' or before > 0 and 'queue' or 'next'
      end
      local until_ms = reason == 'leader' and (redis.call('HGET', k_role('leader'), 'untilMs') or 0)
        or t.ready_ms + DENIED_WAIT_MS
      return {reason = reason, instances = instances, before = before, until_ms = tonumber(until_ms),
        pause = redis.call('HGET', k_inst(instances[1]), 'pause') or nil}
    end
  end
  return nearest or {reason = (alive[1] or member_in(t.sig) ~= '') and 'member' or 'no_worker'}
end
