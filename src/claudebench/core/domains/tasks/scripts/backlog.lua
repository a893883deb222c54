-- backlog: counts the unfinished work of a workspace, and the ready tasks of each queue.
--
-- uses  clock task queue
-- KEYS  ls dead sigs ready alive offline stuck placed asking
-- ARGV  given_ms
-- Returns {pending, in progress, completed, failed, cancelled, dead letters, live instances, offline instances, blocked
-- tasks, age of the oldest ready task in ms, tasks with a question, roles, tasks, age in ms, 1 if a live instance has
-- the roles, ...}. The rest describes the queues.
-- To stay fast, the script samples. It takes ages from the first task of QUEUES_CHECKED queues, the OLDEST_CHECKED
-- oldest pending tasks, and the scheduler's oldest reservation. It counts the tasks that are blocked by the
-- FAILED_CHECKED newest failed or cancelled tasks. With more than INSTANCES_CHECKED live instances, or after
-- CHECKS_MAX comparisons, it assumes that a queue is served.
local QUEUES_CHECKED = 64
local OLDEST_CHECKED = 50
local FAILED_CHECKED = 200
local INSTANCES_CHECKED = 200
local CHECKS_MAX = 5000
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

local queues = redis.call('HGETALL', k_sigs)
local ages = {}
local oldest_ms = 0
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

local instances = {}
local checks = 0
if queues[1] and live <= INSTANCES_CHECKED then
  for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf')) do
    instances[#instances + 1] = capabilities(i)
  end
end
local function is_served(sig)
  checks = checks + #instances
  if live > INSTANCES_CHECKED or checks > CHECKS_MAX then return true end
  for _, limits in ipairs(instances) do
    if covers(limits, sig) then return true end
  end
  return false
end

local dead_letters = redis.call('ZCARD', k_dead)
local offline = redis.call('ZCARD', k_offline)
local asking = redis.call('ZCARD', k_asking)
for _, value in ipairs({dead_letters, live, offline, blocked, oldest_ms, asking}) do reply[#reply + 1] = value end
for at = 1, #queues, 2 do
  local sig = queues[at]
  for _, value in ipairs({sig, tonumber(queues[at + 1]), ages[sig] or 0, is_served(sig) and 1 or 0}) do
    reply[#reply + 1] = value
  end
end
return reply
