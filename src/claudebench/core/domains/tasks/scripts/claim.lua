-- claim: claims the most urgent tasks that the actor can work on.
-- If a leader spreads the tasks, a worker gets those that are reserved for it, and with the hybrid scheduler one other.
--
-- flags  allow-oom
-- uses  presence sweep claiming queue wait_reasons refuse advice_extension
-- KEYS  task session sigs placed wake inst
-- ARGV  given_ms actor meta claims_max lease_ms halted awaited
-- Returns {position, deadline_ms, n, row, doc, text, metadata, description, arguments, n, ...}, or without a task
-- {'', deadline_ms, 1 if the leader may still give the actor a ready task, else 0}.
-- It claims no further task when the reply has BYTES_MAX bytes. If agents are halted, `halted` is the reason.
-- With the task numbers `awaited`, it claims only these and their dependencies, also beyond the capacity.
local BYTES_MAX = 1048576
local HELD_MAX = 1000
local limits = capabilities(actor)
if not limits then
  return refuse(NOT_FOUND, 'the instance is not registered; call system.register first', 'instanceId', actor)
end
if halted ~= '' then
  return refuse(CONFLICT, halted .. '; no task can be claimed' .. advise_on_halt(), 'reason', 'halted')
end

local function first_awaited()
  for _, n in ipairs(with_dependencies(awaited)) do
    local t = load_task(n)
    if t and not may_begin(t, actor, false, HELD_MAX) then return t end
  end
end

local deadline_ms = now_ms + limits.dead_after_ms -- as `presence` has just set it
if lease_ms ~= '' then deadline_ms = math.min(deadline_ms, now_ms + lease_ms) end
local reply = {'', deadline_ms}
local bytes = 0
local strategy = scheduler()
-- The leader assigns tasks only to workers. Agent sessions always pull.
local is_assigned = strategy ~= 'distributed' and redis.call('EXISTS', k_session(actor)) == 0
if is_assigned then redis.call('HDEL', k_inst(actor), 'slow') end

local picked, room
if claims_max ~= '1' and awaited == '' and not is_assigned then
  picked, room = pick_many(actor, limits, tonumber(claims_max))
end

local function find_task(count)
  if picked and picked[count] then return load_task(picked[count]) end
  if picked then return first_ignored(actor, limits) end
  if awaited ~= '' then return first_awaited() end
  if is_assigned and (count > 1 or strategy == 'centralized') then return first_reserved(actor) end
  return pick(actor, limits)
end

for count = 1, room or tonumber(claims_max) do
  local t = bytes < BYTES_MAX and find_task(count)
  if not t and is_assigned and redis.call('EXISTS', k_sigs, k_placed) > 0 then
    redis.pcall('PUBLISH', k_wake, 'idle ' .. actor)
  end
  if not t then break end
  begin(t, actor, lease_ms)
  local row = store_task(t)
  reply[1] = emit('task.claimed', 't-' .. t.n, '{' .. task_fields(t) .. '}')
  local fields = redis.call('HMGET', k_task(t.n), 'doc', 'text', 'metadata', 'description', 'arguments')
  reply[#reply + 1] = t.n
  for _, value in ipairs({row, unpack(fields)}) do
    reply[#reply + 1] = value
    bytes = bytes + #(value or '')
  end
end
if reply[1] == '' then
  local awaits_leader = is_assigned and awaited == '' and (best(actor, limits) or first_ignored(actor, limits, 0))
  reply[3] = awaits_leader and 1 or 0
end
-- An empty reply is not stored for the idempotency key, so a waiting claim can try again with the same key.
reply.is_repeatable = reply[1] == ''
return reply
