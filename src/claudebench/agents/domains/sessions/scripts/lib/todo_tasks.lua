-- todo_tasks: keeps the task of a todo in step with the todo.
-- uses  task queue ownership claiming attempts reopening event task_extension clock
-- KEYS  held task
--
-- The task belongs to the instance that has the list, but is not in its `held`. So a todo uses no capacity, and is not
-- the shared task that the session works on. agents/ledger/instance_extension.lua releases it.

-- Assigns a ready task to instance i. `worker` and `since` let the next session read which files i has changed.
local function assign_todo_task(t, i)
  remove_ready(t)
  own_task(t, i)
  redis.call('ZREM', k_held(i), t.n)
  store_task(t, 'plan', i, 'worker', i, 'since', string.format('%d', t.created_ms))
  emit('task.assigned', 't-' .. t.n, '{' .. task_fields(t) .. '}')
end

-- Gives a task of instance i the status of its todo. A task that has failed or was cancelled stays so.
local function set_todo_status(t, i, status)
  if t.status == status or blocks(t.status) then return end
  if t.status == 'completed' then
    reopen(t)
    assign_todo_task(t, i)
  elseif status == 'pending' then
    release_or_fail(t, 'released')
    assign_todo_task(t, i)
  end
  if status == 'in_progress' then
    begin(t, i, '')
    store_task(t)
    emit('task.claimed', 't-' .. t.n, '{' .. task_fields(t) .. '}')
  elseif status == 'completed' then
    local result = '{"summary":"The agent marked its todo as completed."}'
    finish(t, 'completed', 'result', result)
    after_completion(t)
    emit('task.completed', 't-' .. t.n, '{' .. task_fields(t) .. ',"fenced":true,"result":' .. result .. '}')
  end
end

-- Returns whether an instance other than i has a task, or has had it last. Such a task no longer follows the todo,
-- because i was asked to leave it, and may remove or complete its todo for that reason.
local function was_taken_by_other(t, i)
  return is_taken(t, i) or (redis.call('HGET', k_task(t.n), 'worker') or i) ~= i
end

-- Gives instance i the task of a todo if it is ready, with the todo's status.
local function take_todo_task(t, i, todo)
  if todo.ending == 'cancelled' and t.status == 'cancelled' then reopen(t) end
  todo.ending = ''
  if was_taken_by_other(t, i) or not is_ready(t) then return end
  assign_todo_task(t, i)
  set_todo_status(t, i, todo.status)
end
