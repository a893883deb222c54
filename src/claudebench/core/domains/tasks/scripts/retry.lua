-- retry: resets a finished task to pending. Only a user can retry a dead letter.
--
-- uses  presence sweep task task_agent transitions refuse event task_extension advice_extension
-- uses  dependents_extension
-- ARGV  given_ms actor meta n epoch is_person has_choice choice
-- `epoch` is the epoch in which the task ended, or ''. If `has_choice` is 1, `choice` replaces the task's agent.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if has_choice == '1' and t.status == 'pending' then
  return refuse(CONFLICT, 'the task is pending' .. advise_on_pending_task(t, choice))
end
if t.options.is_asking then return refuse_asking(t) end
if not finished(t) then
  return refuse(CONFLICT, 'the task is ' .. t.status .. ', so it cannot be retried', 'status', t.status)
end
if is_stale(t, epoch) then return stale(t, 'the task was retried, and has ended again') end
local has_new_agent = has_choice == '1' and changes_agent(t, choice)
local refusal = refuse_reopen(t, is_person == '1') or (has_new_agent and refuse_agent(t, choice))
if refusal then return refusal end

if has_new_agent then
  set_agent(t, choice)
  local patch = '"changed":["agent"],"patch":' .. cjson.encode({agent = choice})
  emit('task.updated', 't-' .. t.n, '{' .. task_fields(t) .. ',' .. patch .. '}')
end
if not reopen_with_work(t) then retry_task(t) end
after_retry(t)
return {last_position(), t.n, unpack(stored(n))}
