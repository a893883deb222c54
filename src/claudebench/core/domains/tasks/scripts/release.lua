-- release: releases a task for its holder. The attempt is not counted, but a task that is always released fails.
--
-- flags  allow-oom
-- uses  presence sweep transitions attempts refuse event
-- ARGV  given_ms actor meta n instance epoch delay_ms counted
-- Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local refusal = not_holder(t, instance, epoch)
if refusal then return refusal end

if delay_ms ~= '0' then t.options.run_at_ms = now_ms + delay_ms end
local position
if counted == '1' then
  position = give_back(t, 'released')
else
  position = release_or_fail(t, 'worker paused')
end
return {position, t.n, unpack(stored(n))}
