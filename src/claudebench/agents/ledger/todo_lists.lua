-- todo_lists: the stored todo list of an instance.
-- KEYS  todos

-- Returns the todos of instance i in the order of its list. `task` is the number of a todo's task, or 0.
-- `ending` is what the end of the instance did to that task: 'released', 'cancelled', or '' for nothing.
local function load_todos(i)
  local todos = {}
  local fields = redis.call('HGETALL', k_todos(i))
  for at = 1, #fields, 2 do
    local id = fields[at]
    local row = cmsgpack.unpack(fields[at + 1])
    todos[#todos + 1] = {id = id, content = row[1], status = row[2], active_form = row[3],
      position = row[4] or tonumber(string.match(id, '^%d+$')) or 0, task = row[5] or 0, ending = row[6] or ''}
  end
  table.sort(todos, function(a, b) return a.position < b.position end)
  return todos
end

-- Replaces the list of instance i. With `is_kept` it does not expire: the instance's end needs it to find its tasks.
local function store_todos(i, todos, is_kept)
  local KEPT_MS = 604800000 -- 7 days
  redis.call('DEL', k_todos(i))
  for position, todo in ipairs(todos) do
    local row = {todo.content, todo.status, todo.active_form, position, todo.task, todo.ending}
    redis.call('HSET', k_todos(i), todo.id, cmsgpack.pack(row))
  end
  if not is_kept then redis.call('PEXPIRE', k_todos(i), KEPT_MS) end
end
