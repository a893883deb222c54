-- heartbeat: returns the tasks that the actor holds. The part `presence` extends its deadline.
--
-- flags  allow-oom
-- uses  presence task
-- KEYS  inst held alive
-- ARGV  given_ms actor meta
-- Returns {incarnation, 1 if paused, n, epoch, lease_ms, ...}, or {0, 0} if the actor is not registered. The first
-- heartbeat shortens the timeout, which is longer for instances that send none.
local HELD_MAX = 1000
local record = redis.call('HMGET', k_inst(actor), 'incarnation', 'deadAfterMs', 'beatingMs', 'pause')
local incarnation, dead_after_ms, heartbeat_timeout_ms, pause = unpack(record)
if not incarnation then return {0, 0} end
if heartbeat_timeout_ms and dead_after_ms ~= heartbeat_timeout_ms then
  redis.call('HSET', k_inst(actor), 'deadAfterMs', heartbeat_timeout_ms)
  redis.call('ZADD', k_alive, now_ms + heartbeat_timeout_ms, actor)
end
local reply = {tonumber(incarnation), pause and 1 or 0}
for _, n in ipairs(redis.call('ZRANGE', k_held(actor), 0, HELD_MAX - 1)) do
  local t = load_task(n)
  for _, value in ipairs({t.n, t.epoch, t.lease_ms}) do reply[#reply + 1] = value end
end
return reply
