-- delete: deletes a task that no instance holds.
--
-- flags  allow-oom
-- uses  presence sweep queue ownership transitions dependencies refuse event task_extension dependents_extension
-- ARGV  given_ms actor meta n
-- Returns {position}; fails with CONFLICT if the task is reserved or in progress, or has unmerged work.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if not finished(t) and not is_free(t) and not t.options.placed_ms then
  local state = t.owner ~= '' and 'held by ' .. t.owner or 'in progress'
  return refuse(CONFLICT, 'the task is ' .. state .. '; release or unassign it first', 'assignedTo', t.owner)
end
local refusal = refuse_deletion(t)
if refusal then return refusal end

withdraw(t, '')
before_giving_up(t)
before_deletion(t)
remove_ready(t)
forget({t})
settle(t.n)
return {emit('task.deleted', 't-' .. t.n, cjson.encode({id = 't-' .. t.n, status = t.status}))}
