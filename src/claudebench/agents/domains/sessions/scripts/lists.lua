-- lists: returns the todo lists of registered instances, the last one that changed first.
--
-- uses  todo_lists
-- KEYS  todolists inst
-- ARGV  limit
-- Returns {instance, {{content, status, active form}, ...}, ...}; it stops after PAGE_BYTES.
local PAGE_BYTES = 1048576
local reply = {}
local bytes = 0
for _, i in ipairs(redis.call('ZREVRANGE', k_todolists, 0, limit - 1)) do
  local rows = {}
  for at, todo in ipairs(redis.call('EXISTS', k_inst(i)) == 1 and load_todos(i) or {}) do
    rows[at] = {todo.content, todo.status, todo.active_form}
    bytes = bytes + #todo.content + #todo.active_form
  end
  if bytes > PAGE_BYTES then break end
  if rows[1] then
    reply[#reply + 1] = i
    reply[#reply + 1] = rows
  end
end
return reply
