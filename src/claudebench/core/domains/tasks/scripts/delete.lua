-- delete: deletes a task that no instance holds.
--
-- flags  allow-oom
-- uses  presence sweep queue ownership transitions dependencies changes unlanded_work refuse event pull_requests
-- KEYS  children
-- ARGV  given_ms actor meta n
-- Returns {position}; fails with CONFLICT if the task is reserved or in progress, or has unmerged work.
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
local is_given_up = t.status == 'cancelled' or t.status == 'completed'
if not is_given_up and has_unlanded_work(t) then
  local give_up = t.status == 'failed' and 'review drop' or 'task cancel'
  return refuse(CONFLICT, string.format("the task's work has not landed. To land it, type `claudebench task takeover "
    .. 't-%d --submit`. To give it up, first type `claudebench %s t-%d`', t.n, give_up, t.n), 'reason', 'unlanded')
end
local p = t.options.pull_root and pull_request_of(t)
local ends_pull_request = p and is_pull_unneeded(p, t)
-- The other tasks of a pull request are found through their parents.
if p and not ends_pull_request and (t.n == p.n or redis.call('EXISTS', k_children(t.n)) == 1) then
  return refuse(CONFLICT, "the task's pull request is not finished; merge or close it, or cancel the task's parts")
end

withdraw(t, '')
if ends_pull_request then delete_pull_request(p) end
remove_ready(t)
forget({t})
settle(t.n)
return {emit('task.deleted', 't-' .. t.n, cjson.encode({id = 't-' .. t.n, status = t.status}))}
