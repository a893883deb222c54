-- waiting: describes instances that wait for a task, and the queues of ready tasks. It keeps these instances alive.
--
-- flags  allow-oom
-- uses  clock queue
-- KEYS  alive held sigs placed
-- ARGV  given_ms ...
-- Returns {{sig, size, ...}, strategy of the scheduler, roles, is_full, roles, is_full, ...} for the instances in
-- `...`. Reserved tasks that their workers ignore count as ready. Only an instance without tasks is kept alive: one
-- that holds tasks loses them if it sends no commands, whether it waits for more or not.
local ALIVE_MS = 3000
local queues = redis.call('HGETALL', k_sigs)
for _, n in ipairs(redis.call('ZRANGEBYSCORE', k_placed, '-inf', now_ms - IGNORED_MS, 'LIMIT', 0, PLACED_CHECKED)) do
  queues[#queues + 1] = load_task(n).sig
  queues[#queues + 1] = '1'
end
local reply = {queues, scheduler()}
for at = 2, #ARGV do
  local i = ARGV[at]
  local limits = capabilities(i)
  if limits and redis.call('EXISTS', k_held(i)) == 0 then
    redis.call('ZADD', k_alive, 'XX', 'GT', now_ms + ALIVE_MS, i)
  end
  local is_full = limits and not has_room(i, limits)
  reply[#reply + 1] = limits and limits.roles or ''
  reply[#reply + 1] = is_full and 1 or 0
end
return reply
