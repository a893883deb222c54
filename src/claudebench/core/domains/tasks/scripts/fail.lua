-- fail: fails a task for its holder, or releases it if the error is retryable and an attempt is left.
--
-- flags  allow-oom
-- uses  presence sweep transitions attempts refuse event
-- ARGV  given_ms actor meta n instance epoch error retryable
-- Returns {position, status, finished_ms}. A retryable failure of the last attempt makes the task a dead letter.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if is_repeat(t, instance, epoch, 'failed') then return {last_position(), t.status, t.finished_ms} end
local refusal = not_holder(t, instance, epoch)
if refusal then return refusal end

if retryable == '1' and free_for_retry(t) then
  return {emit('task.released', 't-' .. t.n, '{' .. task_fields(t) .. ',"reason":"failed","error":' .. error .. '}'),
    t.status, 0}
end
t.dead = retryable == '1'
finish(t, 'failed', 'error', error)
local fenced = epoch ~= '' and 'true' or 'false'
local payload = '{' .. task_fields(t) .. ',"fenced":' .. fenced .. ',"error":' .. error .. '}'
return {emit('task.failed', 't-' .. t.n, payload), t.status, t.finished_ms}
