-- register: registers the actor. Another boot id replaces the previous process and releases its tasks.
--
-- flags  allow-oom
-- uses  deadline sweep attempts ownership event refuse
-- KEYS  inst held alive offline retrypolicies
-- ARGV  given_ms actor meta doc roles capacity dead_after_ms heartbeat_timeout_ms boot_id member policies
-- `policies` is a JSON object with the retry policies of up to 256 task types. The value '{}' deletes a policy.
-- Returns {position, incarnation, boot id, {released n, ...}, {held n, epoch, lease_ms, ...}}; fails with LIMIT if the
-- workspace has too many instances or policies. It works in a full store, so that a restarted worker can finish tasks.
-- Without a boot id, a restart looks like a reconnect. The actor keeps its tasks, but those in progress get a lease, so
-- that they become free if the process that worked on them has ended.
local HELD_MAX = 1000
local INSTANCES_MAX = 10000
local POLICIES_MAX = 2000
local UNCONFIRMED_MS = 600000
local record = redis.call('HMGET', k_inst(actor), 'incarnation', 'bootId', 'offline')
local last_incarnation, last_boot_id, was_offline = unpack(record)
local is_new = not last_incarnation

local policy_by_type = cjson.decode(policies)
local added = 0
for task_type, policy in pairs(policy_by_type) do
  if policy ~= '{}' then added = added + 1 - redis.call('HEXISTS', k_retrypolicies(member), task_type) end
end
if added > 0 and redis.call('HLEN', k_retrypolicies(member)) + added > POLICIES_MAX then
  return refuse(LIMIT, 'you have registered retry policies for too many task types; reuse some of their names',
    'reason', 'retry_policies', 'limit', POLICIES_MAX)
end

-- At the limit, a new instance replaces the one that has been offline longest.
local excess = redis.call('ZCARD', k_alive) + redis.call('ZCARD', k_offline) - INSTANCES_MAX
if is_new and excess >= 0 then
  local oldest = redis.call('ZRANGE', k_offline, 0, 0)[1]
  if not oldest or redis.call('EXISTS', k_held(oldest)) == 1 then
    return refuse(LIMIT, 'the workspace has too many instances; unregister some first',
      'reason', 'instances', 'limit', INSTANCES_MAX)
  end
  redis.call('DEL', k_inst(oldest))
  redis.call('ZREM', k_offline, oldest)
end

local has_new_boot_id = not is_new and boot_id ~= '' and boot_id ~= last_boot_id
local restarted = has_new_boot_id or was_offline
local boot = boot_id
if boot == '' then boot = last_boot_id or string.format('%d', now_ms) end
local released = {}
local held = {}
for _, n in ipairs(redis.call('ZRANGE', k_held(actor), 0, HELD_MAX - 1)) do
  local t = load_task(n)
  if restarted then
    lose_task(t, 'owner restarted')
    if is_free(t) then released[#released + 1] = t.n end
  else
    if boot_id == '' and t.status == 'in_progress' and t.lease_ms == 0 then
      t.lease_ms = now_ms + math.max(UNCONFIRMED_MS, dead_after_ms)
      save_lease(t)
      store_task(t)
    end
    for _, value in ipairs({t.n, t.epoch, t.lease_ms}) do held[#held + 1] = value end
  end
end

for task_type, policy in pairs(policy_by_type) do
  if policy == '{}' then
    redis.call('HDEL', k_retrypolicies(member), task_type)
  else
    redis.call('HSET', k_retrypolicies(member), task_type, policy)
  end
end

local incarnation = tonumber(last_incarnation or 0)
if is_new or restarted then incarnation = incarnation + 1 end
redis.call('HSET', k_inst(actor), 'doc', doc, 'roles', roles, 'capacity', capacity, 'deadAfterMs', dead_after_ms,
  'beatingMs', heartbeat_timeout_ms, 'incarnation', incarnation, 'bootId', boot)
redis.call('HDEL', k_inst(actor), 'offline')
if restarted then redis.call('HDEL', k_inst(actor), 'pause', 'claims', 'pausedAgents') end
redis.call('ZREM', k_offline, actor)
redis.call('ZADD', k_alive, now_ms + dead_after_ms, actor)
return {emit('instance.registered', actor,
  '{"instanceId":"' .. actor .. '","incarnation":' .. incarnation .. ',"doc":' .. doc .. '}'),
  incarnation, boot, released, held}
