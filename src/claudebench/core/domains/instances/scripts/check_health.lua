-- check_health: releases the tasks of instances that have just died, and returns the state of all instances.
--
-- flags  allow-oom
-- uses  sweep
-- KEYS  alive offline inst
-- ARGV  given_ms actor meta
-- Returns {now_ms, overdue instances, unlisted ones, {i, deadline_ms, deadAfterMs, ...}, {i, released tasks, ...}}: up
-- to LISTED_MAX live instances, those that expire first, and as many offline ones, the newest first. An overdue
-- instance is dead, but one sweep cannot release all tasks, or the store was down and gives the instance some time.
local LISTED_MAX = 1000
local live = {}
local failed = {}
local alive = redis.call('ZRANGE', k_alive, 0, LISTED_MAX - 1, 'WITHSCORES')
for at = 1, #alive, 2 do
  local i = alive[at]
  local deadline_ms = alive[at + 1]
  local dead_after_ms, offline = unpack(redis.call('HMGET', k_inst(i), 'deadAfterMs', 'offline'))
  if not offline then
    for _, value in ipairs({i, deadline_ms, dead_after_ms or 0}) do live[#live + 1] = value end
  end
end
for _, i in ipairs(redis.call('ZREVRANGE', k_offline, 0, LISTED_MAX - 1)) do
  failed[#failed + 1] = i
  failed[#failed + 1] = redis.call('HGET', k_inst(i), 'released') or ''
end
local overdue = redis.call('ZCOUNT', k_alive, '-inf', now_ms)
local unlisted = redis.call('ZCARD', k_alive) - LISTED_MAX
return {now_ms, overdue, math.max(unlisted, 0), live, failed}
