-- renew: extends the lease of a task for its holder, but not its time limit. This appends no event.
--
-- flags  allow-oom
-- uses  presence sweep transitions ownership refuse event
-- ARGV  given_ms actor meta n instance epoch lease_ms
-- Returns {position, n, doc, row, result, error, text, metadata}; the position is the newest event's.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local refusal = not_holder(t, instance, epoch)
if refusal then return refusal end
if t.status ~= 'in_progress' then
  return refuse(CONFLICT, 'the task is reserved; claim it first', 'status', t.status)
end

t.lease_ms = now_ms + lease_ms
save_lease(t)
store_task(t)
return {last_position(), t.n, unpack(stored(n))}
