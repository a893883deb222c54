-- backlog: counts the unfinished work of a workspace, and the ready tasks of each queue.
--
-- uses  clock task queue
-- KEYS  ls dead sigs ready alive offline stuck placed asking
-- ARGV  given_ms
-- Returns {pending, in progress, completed, failed, cancelled, dead letters, live instances, offline instances, blocked
-- tasks, age of the oldest ready task in ms, tasks with a question, roles, tasks, age in ms, 1 if a live instance has
-- the roles, ...}. The rest describes the queues.
-- Ages are those of the first task of QUEUES_CHECKED queues and of the OLDEST_CHECKED oldest
-- pending tasks. The oldest reservation by the scheduler counts as ready. Blocked tasks are those that wait for one of
-- the FAILED_CHECKED newest failed or cancelled tasks. With more than INSTANCES_CHECKED live instances, and after
-- CHECKS_MAX comparisons, a queue counts as served.
local QUEUES_CHECKED, OLDEST_CHECKED, FAILED_CHECKED, INSTANCES_CHECKED, CHECKS_MAX = 64, 50, 200, 200, 5000
local reply = {}
for _, status in ipairs({'pending', 'in_progress', 'completed', 'failed', 'cancelled'}) do
  reply[#reply + 1] = redis.call('ZCARD', k_ls(status, 'created'))
end
local live = redis.call('ZCOUNT', k_alive, '(' .. now_ms, '+inf')
local blocked = 0
for _, status in ipairs({'failed', 'cancelled'}) do
  for _, n in ipairs(redis.call('ZREVRANGE', k_ls(status, 'updated'), 0, FAILED_CHECKED - 1)) do
    blocked = blocked + redis.call('SCARD', k_stuck(n))
  end
end

local queues, ages, oldest_ms = redis.call('HGETALL', k_sigs), {}, 0
local function add_age(n)
  local t = load_task(n)
  if not t or not is_ready(t) then return end
  ages[t.sig] = math.max(ages[t.sig] or 0, now_ms - t.ready_ms)
  oldest_ms = math.max(oldest_ms, ages[t.sig])
end
for at = 1, math.min(#queues, 2 * QUEUES_CHECKED), 2 do add_age(redis.call('ZRANGE', k_ready(queues[at]), 0, 0)[1]) end
if queues[1] then
  for _, n in ipairs(redis.call('ZRANGE', k_ls('pending', 'created'), 0, OLDEST_CHECKED - 1)) do add_age(n) end
end
for _, n in ipairs(redis.call('ZRANGE', k_placed, 0, 0)) do
  oldest_ms = math.max(oldest_ms, now_ms - load_task(n).ready_ms)
end

local instances, checks = {}, 0
if queues[1] and live <= INSTANCES_CHECKED then
  for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf')) do
    instances[#instances + 1] = capabilities(i)
  end
end
local function is_served(sig)
  checks = checks + #instances
  for _, limits in ipairs(checks <= CHECKS_MAX and instances or {}) do
    if covers(limits, sig) then return true end
  end
  return live > INSTANCES_CHECKED or checks > CHECKS_MAX
end
for _, value in ipairs({redis.call('ZCARD', k_dead), live, redis.call('ZCARD', k_offline), blocked, oldest_ms,
    redis.call('ZCARD', k_asking)}) do
  reply[#reply + 1] = value
end
for at = 1, #queues, 2 do
  local sig = queues[at]
  for _, value in ipairs({sig, tonumber(queues[at + 1]), ages[sig] or 0, is_served(sig) and 1 or 0}) do
    reply[#reply + 1] = value
  end
end
return reply
