-- halted_task: returns when a halt denied a tool call to the agent of a task, unless a later call was allowed.
--
-- flags  allow-oom
-- uses  clock task
-- KEYS  task
-- ARGV  given_ms step n member
-- Returns {now_ms, ms of the denied call}, 0 if there is none. `step` is 'read', 'denied' or 'allowed'.
-- A hook can name any task, so a call counts only if `member` is the member whose worker holds the task.
local t = load_task(n)
if not t or member_of(t.owner) ~= member then return {now_ms, 0} end
if step == 'allowed' then redis.call('HDEL', k_task(n), 'halted') end
if step == 'denied' then redis.call('HSET', k_task(n), 'halted', now_ms) end
return {now_ms, tonumber(redis.call('HGET', k_task(n), 'halted') or 0)}
