-- complete: completes a task for its holder. A repeated call returns the same reply and changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep transitions ownership attempts reopening split_tasks refuse event task_extension
-- ARGV  given_ms actor meta n instance epoch result
-- Returns {position, status, finished_ms}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if is_repeat(t, instance, epoch, 'completed') then return {last_position(), t.status, t.finished_ms} end
local refusal = refuse_completion(t, epoch) or not_holder(t, instance, epoch, 'completed')
if refusal then return refusal end

if resume_parts(t) then
  release_or_fail(t, 'split')
  renew_dependencies(t)
  return {last_position(), t.status, t.finished_ms}
end

finish(t, 'completed', 'result', result)
after_completion(t)
local fenced = epoch ~= '' and 'true' or 'false'
local result_json = result ~= '' and result or 'null,"resultGiven":false'
local payload = '{' .. task_fields(t) .. ',"fenced":' .. fenced .. ',"result":' .. result_json .. '}'
return {emit('task.completed', 't-' .. t.n, payload), t.status, t.finished_ms}
