-- instance_extension: when an agent session ends, releases its files, and releases or cancels the tasks of its todos.
-- uses  path_leases todo_lists task ownership attempts event clock
--
-- It replaces core/ledger/instance_extension.lua.

local function after_instance_ended(i, has_died)
  release_all_paths(i, 'session ended')
  local todos = load_todos(i)
  for position, todo in ipairs(todos) do
    local t = load_task(todo.task)
    local is_held = t and t.owner == i and not finished(t)
    if has_died and is_held then
      t.queued_ms = now_ms - #todos + position -- the next agent gets the tasks in the order of the list
      lose_task(t, 'owner died')
      todo.ending = 'released'
    elseif is_held then
      local reason = '"the session ended before this todo was done"'
      finish(t, 'cancelled', 'error', reason)
      emit('task.cancelled', 't-' .. t.n, '{' .. task_fields(t) .. ',"error":' .. reason .. '}')
      todo.ending = 'cancelled'
    end
  end
  if todos[1] then store_todos(i, todos, false) end
end
