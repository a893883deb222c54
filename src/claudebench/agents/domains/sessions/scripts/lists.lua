-- lists: returns the todo lists of registered instances, the last one that changed first.
--
-- KEYS  todos todolists inst
-- ARGV  limit
-- Returns {instance, {id, todo (MessagePack), ...}, ...}; it stops after PAGE_BYTES.
local PAGE_BYTES = 1048576
local reply = {}
local bytes = 0
for _, i in ipairs(redis.call('ZREVRANGE', k_todolists, 0, limit - 1)) do
  local todos = redis.call('EXISTS', k_inst(i)) == 1 and redis.call('HGETALL', k_todos(i)) or {}
  for _, value in ipairs(todos) do bytes = bytes + #value end
  if bytes > PAGE_BYTES then break end
  if todos[1] then
    reply[#reply + 1] = i
    reply[#reply + 1] = todos
  end
end
return reply
