-- cancel: ends an unfinished task. Its holder is refused from then on. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep ownership refuse event task_extension dependents_extension
-- ARGV  given_ms actor meta n reason
-- Returns {position, n, doc, row, result, error, text, metadata}. `reason` is JSON.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if t.status == 'cancelled' then return {last_position(), t.n, unpack(stored(n))} end
if finished(t) then return refuse(CONFLICT, 'the task is already ' .. t.status, 'status', t.status) end

before_giving_up(t)
before_cancellation(t)
finish(t, 'cancelled', 'error', reason)
local payload = '{' .. task_fields(t) .. ',"error":' .. reason .. '}'
return {emit('task.cancelled', 't-' .. t.n, payload), t.n, unpack(stored(n))}
