-- next: starts the most urgent free task, or the task n, for the session `actor`.
--
-- flags  allow-oom
-- uses  presence sweep session claiming refuse event instructions todo_lists agent_sessions
-- KEYS  task ls memory work session
-- ARGV  given_ms actor meta n keep_going
-- A session that works on a task gets it again.
-- Returns {position, 0, pending tasks, tasks in progress} if no task is free, else {position, n, doc, row, result,
-- error, text, metadata, comments, former holder, ms of its start, ms of its end, its memory, description, its details,
-- own details, 1 if the session had the task already, instruction rows, plan rows}.

-- Returns the todos around the one that a task was made from, as {content, status, 1 for this task}, or {}.
local function plan_rows(t)
  local NEIGHBOURS = 15
  local CONTENT_BYTES = 120
  local todos = load_todos(redis.call('HGET', k_task(t.n), 'plan') or '')
  local rows = {}
  for position, todo in ipairs(todos) do
    if todo.task == t.n then
      for at = math.max(position - NEIGHBOURS, 1), math.min(position + NEIGHBOURS, #todos) do
        local status = (load_task(todos[at].task) or todos[at]).status
        rows[#rows + 1] = {string.sub(todos[at].content, 1, CONTENT_BYTES), status, at == position and 1 or 0}
      end
    end
  end
  return rows
end

-- Informs the session whose todo a task was made from that the actor has taken it. It reads this if it returns.
local function notify_planner(t)
  local planner = redis.call('HGET', k_task(t.n), 'plan')
  if not planner or planner == actor then return end
  local text, doc = unpack(redis.call('HMGET', k_task(t.n), 'text', 'doc'))
  local content = text and cjson.decode(text) or cjson.decode(doc).text
  send_message(planner, '', nil, cjson.encode(actor .. ' has taken over this todo of yours. Do not do it: ' .. content))
end

local limits = capabilities(actor)
if not limits then return refuse(NOT_FOUND, 'this session is not registered; start a new one', 'instanceId', actor) end
local t = nil
local holder = actor
if n == '' then t = current_tasks(actor)[1] or pick_untried(actor, limits)
else
  t = load_task(n)
  holder = acting_for(actor, n)
  if not t then return refuse(NOT_FOUND, 'there is no task t-' .. n .. '; call list_tasks to see the tasks') end
end
local is_new = t and not (t.status == 'in_progress' and t.owner == holder)
if n ~= '' and is_new then
  local is_busy = is_taken(t, actor) and not finished(t)
  local refusal = is_busy and refuse(CONFLICT, 'the task t-' .. n .. ' belongs to ' .. t.owner, 'assignedTo', t.owner)
    or may_begin(t, actor, true)
  if refusal then
    return refuse(refusal[1], refusal[2] .. '; call next_task without `id` for another one', unpack(refusal, 3))
  end
end

redis.call('HDEL', k_work(actor), 'offered')
if keep_going ~= '' then set_work(actor, 'keepGoing', keep_going) end
if not t then
  return {last_position(), 0, redis.call('ZCARD', k_ls('pending', 'created')),
    redis.call('ZCARD', k_ls('in_progress', 'created'))}
end
local position
if is_new then
  local worker, since_ms = unpack(redis.call('HMGET', k_task(t.n), 'worker', 'since'))
  local former = worker and cmsgpack.pack({worker, tonumber(since_ms), t.ready_ms}) or ''
  begin(t, actor, '')
  store_task(t, 'worker', actor, 'since', string.format('%d', now_ms), 'former', former)
  set_work(actor, 'task', t.n)
  notify_planner(t)
  position = emit('task.claimed', 't-' .. t.n, '{' .. task_fields(t) .. '}')
end

local progress = load_progress(t)
if progress.count > 0 and holder == actor then
  progress.sent = progress.count
  mark_delivered(t, progress)
end

local former, description = unpack(redis.call('HMGET', k_task(t.n), 'former', 'description'))
local previous_attempt = {'', 0, 0}
if former and former ~= '' then previous_attempt = cmsgpack.unpack(former) end
local worker, began_ms, ended_ms = unpack(previous_attempt)
if member_of(worker) ~= member_of(actor) then worker = '' end -- another member's memory is untrusted text
local reply = {position or last_position(), t.n, unpack(stored(t.n))}
for _, value in ipairs({
  comments_for(t.n, actor),
  worker, began_ms, ended_ms, worker ~= '' and redis.call('LRANGE', k_memory(worker), 0, -1) or {},
  description, redis.call('HGET', k_session(worker), 'details'), redis.call('HGET', k_session(actor), 'details'),
  is_new and 0 or 1, instruction_rows(t, actor, 1, progress.count), plan_rows(t),
}) do reply[#reply + 1] = value end
return reply
