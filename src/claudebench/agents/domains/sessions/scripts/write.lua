-- write: replaces the todo list of the actor, or changes single todos, and makes their tasks follow.
-- A list that stays the same appends no event.
--
-- uses  presence event refuse agent_sessions todo_lists todo_tasks new_task
-- KEYS  todolists inst task
-- ARGV  given_ms actor meta subject items is_change payload role queue_max aging
-- `items` is a list of `TodoItem` (todos.py, MessagePack). Without an actor, only the event is appended.
-- New tasks require `role`. If it is '', they require the role of the checkout in which the session started.
-- Returns {position, the number of the newest task that it created or 0, why it could not create tasks or ''}.
local TODOS_MAX = 1000
local LISTS_MAX = 1000
local PLAN_BYTES = 200
local NO_CHECKOUT = 'checkout.unknown'
local keeps_others = is_change == '1'

-- Returns the new list, and the todos that have left it. Each todo has its `item` and its `previous` form, if any.
local function apply_items(previous_todos)
  local previous_by_id = {}
  local order = {}
  local by_id = {}
  local function add(id)
    local old = previous_by_id[id] or {content = '', status = 'pending', active_form = '', task = 0}
    by_id[id] = {id = id, content = old.content, status = old.status, task = old.task, previous = previous_by_id[id],
      active_form = keeps_others and old.active_form or '', ending = old.ending or ''}
    order[#order + 1] = id
  end
  for _, todo in ipairs(previous_todos) do
    previous_by_id[todo.id] = todo
    if keeps_others then add(todo.id) end
  end
  for _, item in ipairs(cmsgpack.unpack(items)) do
    if not by_id[item.id] then add(item.id) end
    local todo = by_id[item.id]
    todo.item = item
    todo.content = item.is_removed and '' or item.content or todo.content
    todo.status = item.status or todo.status
    todo.active_form = item.active_form or todo.active_form
  end
  local todos = {}
  local removed = {}
  for _, id in ipairs(order) do
    if by_id[id].content ~= '' then todos[#todos + 1] = by_id[id] else by_id[id] = nil end
  end
  for _, todo in ipairs(previous_todos) do
    if not by_id[todo.id] then removed[#removed + 1] = todo end
  end
  return todos, removed
end

local function is_same_list(todos, previous_todos)
  for position, todo in ipairs(todos) do
    for _, field in ipairs({'id', 'content', 'status', 'active_form'}) do
      if todo[field] ~= (previous_todos[position] or {})[field] then return false end
    end
  end
  return #todos == #previous_todos
end

-- Returns a summary such as `2 of 5 todos completed, now: Run the tests`.
local function summarise(todos)
  local done = 0
  local current = ''
  for _, todo in ipairs(todos) do
    if todo.status == 'completed' then done = done + 1 end
    if todo.status == 'in_progress' then current = ', now: ' .. string.sub(todo.content, 1, PLAN_BYTES) end
  end
  return todos[1] and done .. ' of ' .. #todos .. ' todos completed' .. current or ''
end

-- Copies a todo's new text and description to its task.
local function edit_task(t, todo)
  local edits = {text = todo.content ~= todo.previous.content and todo.item.task_text or nil}
  if todo.item.task_description ~= redis.call('HGET', k_task(t.n), 'description') then
    edits.description = todo.item.task_description
  end
  for name, value in pairs(edits) do
    store_task(t, name, value)
    emit('task.updated', 't-' .. t.n,
      '{' .. task_fields(t) .. ',"changed":["' .. name .. '"],"patch":{"' .. name .. '":' .. value .. '}}')
  end
end

-- Makes a task follow its todo. Only a change of the todo counts, so that a list that is sent again does not undo what
-- the user did to the task.
local function follow(t, i, todo, is_registered)
  local has_new_status = todo.status ~= todo.previous.status
  if not is_registered then -- the last hook of an agent can arrive after its end
    if has_new_status and todo.status == 'completed' then take_todo_task(t, i, todo) end
  elseif t.owner == i and todo.ending ~= 'cancelled' then
    if todo.item and (keeps_others or todo.content ~= todo.previous.content) then edit_task(t, todo) end
    if has_new_status then set_todo_status(t, i, todo.status) end
  elseif has_new_status or todo.ending ~= '' then
    take_todo_task(t, i, todo)
  end
end

-- Returns whether a todo needs a new task: it has none, or a new plan uses the id of a todo whose task has ended.
local function needs_task(todo)
  if todo.task == 0 then return true end
  local t = load_task(todo.task)
  return todo.content ~= todo.previous.content and todo.status ~= 'completed' and (not t or finished(t))
end

-- Makes a task require a role. Its `doc` is a JSON object without `requires`, and its `sig` has at most a member.
local function require_role(new, required)
  new.doc = string.sub(new.doc, 1, -2) .. ',"requires":["' .. required .. '"]}'
  new.sig = new.sig == '' and required or required .. ',' .. new.sig
end

local function cancel_task(t)
  local reason = '"the agent removed this todo from its list"'
  finish(t, 'cancelled', 'error', reason)
  emit('task.cancelled', 't-' .. t.n, '{' .. task_fields(t) .. ',"error":' .. reason .. '}')
end

local function emit_list()
  return emit(keeps_others and 'hook.todos_changed' or 'hook.todos_written', subject, payload)
end

if actor == '' then return {emit_list(), 0, ''} end
-- Claude Code, whose tools change single todos, has one list for a session and its subagents.
local owner = keeps_others and session_of(actor) or actor
local previous_todos = load_todos(owner)
local todos, removed = apply_items(previous_todos)
if #todos > TODOS_MAX then
  return refuse(LIMIT, 'the todo list is full; remove todos first', 'reason', 'todos', 'limit', TODOS_MAX)
end
local limits = capabilities(owner)
local is_registered = limits ~= nil and not limits.offline
local to_create = {}
for _, todo in ipairs(todos) do
  local new = todo.item and todo.item.task
  if new and is_registered and needs_task(todo) then
    todo.new = new
    require_role(todo.new, role ~= '' and role or string.match(limits.roles, ',(checkout%.[^,]+)') or NO_CHECKOUT)
    to_create[#to_create + 1] = todo.new
  end
end
-- A full queue must not lose the completions in the same list, or their work would be repeated after a crash.
local refusal = to_create[1] and refuse_tasks(to_create, queue_max)
local problem = refusal and refusal[2] or ''

local newest = 0
local has_tasks = false
for _, todo in ipairs(removed) do
  local t = load_task(todo.task)
  if t and not finished(t) and not was_taken_by_other(t, owner) then cancel_task(t) end
end
for _, todo in ipairs(todos) do
  local t = load_task(todo.task)
  if t and not todo.new then follow(t, owner, todo, is_registered) end
  if todo.new and not refusal then
    newest = select(2, new_task(todo.new, aging))
    todo.task = newest
    todo.ending = ''
    take_todo_task(load_task(newest), owner, todo)
  end
  has_tasks = has_tasks or todo.task > 0
end
store_todos(owner, todos, has_tasks and is_registered)
if is_same_list(todos, previous_todos) then return {last_position(), newest, problem} end
if limits then redis.call('HSET', k_inst(owner), 'plan', summarise(todos)) end
redis.call('ZADD', k_todolists, now_ms, owner)
redis.call('ZREMRANGEBYRANK', k_todolists, 0, -LISTS_MAX - 1)
return {emit_list(), newest, problem}
