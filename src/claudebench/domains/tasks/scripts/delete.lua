-- delete: deletes a task that no instance holds.
--
-- flags  allow-oom
-- uses  presence sweep queue ownership transitions dependencies changes refuse event
-- ARGV  given_ms actor meta n
-- Returns {position}; fails with CONFLICT if the task is reserved or in progress, or has an unmerged change.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
if refuse_task(t) then return refuse_task(t) end
if not finished(t) and not is_free(t) and not t.options.placed_ms then
  local state = t.owner ~= '' and 'held by ' .. t.owner or 'in progress'
  return refuse(CONFLICT, 'the task is ' .. state .. '; release or unassign it first', 'assignedTo', t.owner)
end
if has_unmerged_change(t) then
  return refuse(CONFLICT, "the task's change is not merged; merge it, or run: claudebench review drop t-" .. t.n)
end

withdraw(t, '')
remove_ready(t)
forget({t})
settle(t.n)
return {emit('task.deleted', 't-' .. t.n, cjson.encode({id = 't-' .. t.n, status = t.status}))}
