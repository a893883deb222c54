-- finish: ends a task for the session that works on it. A repeated call returns the same reply and changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep session task attempts queue path_leases refuse event task_extension
-- KEYS  work
-- ARGV  given_ms actor meta n outcome summary result
-- `outcome` is `completed`, `failed` or `given_back`, `summary` a JSON string, `result` JSON. Returns {position, n}.
local session = acting_for(actor, n)
-- A subagent that repeats its call means the task that it ended, not the one that its session has begun since.
if session ~= actor and n == '' then n = redis.call('HGET', k_work(actor), 'ended') or '' end
local t, refusal = choose(session, n)
if refusal then return refusal end
if is_taken_over(t) then return refuse_asking(t) end
refusal = outcome == 'completed' and not finished(t) and refuse_result(t)
if refusal then return refusal end
local id = 't-' .. t.n
local is_mine = t.owner == session
if not is_mine or t.status ~= 'in_progress' then
  local latest, given_back = unpack(redis.call('HMGET', k_work(session), 'task', 'givenBack'))
  local gave_back = given_back == tostring(t.n)
  local is_repeated = is_mine and finished(t) and t.status == outcome
  if is_repeated or outcome == 'given_back' and gave_back then return {last_position(), t.n} end
  if finished(t) then
    return refuse(CONFLICT, 'the task ' .. id .. ' is already ' .. t.status .. '; call next_task for another one')
  elseif is_mine or gave_back or latest ~= tostring(t.n) then
    return refuse(CONFLICT, 'you do not work on ' .. id .. '; call next_task with this `id` to take it')
  elseif t.owner == '' then
    return refuse(STALE,
      'the task ' .. id .. ' was taken from this session and is free again; call next_task with this `id` to continue')
  end
  return refuse(STALE, 'the task ' .. id .. ' went to ' .. t.owner
    .. ' while this session was silent; leave it to them, and call list_tasks')
end

if session ~= actor then set_work(actor, 'ended', t.n) end
remember(session, 'task', '"' .. id .. ' ' .. string.gsub(outcome, '_', ' ') .. ': ' .. string.sub(summary, 2))
if outcome == 'given_back' then
  add_comment(t.n, session, summary)
  set_work(session, 'givenBack', t.n)
  deny_for(t, session)
end
if not current_tasks(session)[2] then release_all_paths(session, 'task ended') end
if outcome == 'given_back' then return {give_back(t, 'released'), t.n} end
if outcome == 'completed' then
  finish(t, 'completed', 'result', result)
  after_completion(t)
  return {emit('task.completed', id, '{' .. task_fields(t) .. ',"fenced":true,"result":' .. result .. '}'), t.n}
end
finish(t, 'failed', 'error', summary)
return {emit('task.failed', id, '{' .. task_fields(t) .. ',"fenced":true,"error":' .. summary .. '}'), t.n}
