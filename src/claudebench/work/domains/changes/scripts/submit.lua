-- submit: ends a takeover, and starts the task for the instance that lands the user's work.
--
-- uses  presence sweep task queue claiming change_tasks refuse event
-- ARGV  given_ms actor meta n epoch
-- A task that waits for others stays pending. Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if not is_taken_over(t) or tonumber(epoch) ~= t.epoch then
  return refuse(STALE, 'the takeover has ended meanwhile; to continue: claudebench task takeover t-' .. t.n,
    'current', t.epoch)
end
if not capabilities(actor) then
  return refuse(NOT_FOUND, 'the instance is not registered; call system.register first', 'instanceId', actor)
end

resume_asking_task(t)
if is_ready(t) then
  begin(t, actor, '')
  store_task(t)
  emit('task.claimed', 't-' .. t.n, '{' .. task_fields(t) .. '}')
end
return {last_position(), t.n, unpack(stored(n))}
