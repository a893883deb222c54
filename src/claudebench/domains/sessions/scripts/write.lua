-- write: replaces the todo list of the actor, or changes single todos. A list that stays the same appends no event.
--
-- uses  presence event
-- KEYS  todos todolists inst
-- ARGV  given_ms actor meta subject items is_change payload
-- `items` is a list of {id, is removed, content, status, active form} (MessagePack); an empty text is unchanged.
-- Without an actor, nothing is stored, and only the event is appended. Returns {position}.
local TODOS_MAX, LISTS_MAX, KEPT_MS, PLAN_BYTES = 1000, 1000, 604800000, 200
local former, todos, count, keeps_others = {}, {}, 0, is_change == '1'
local fields = actor ~= '' and redis.call('HGETALL', k_todos(actor)) or {}
for at = 1, #fields, 2 do
  former[fields[at]], count = fields[at + 1], count + 1
  if keeps_others then todos[fields[at]] = fields[at + 1] end
end
for at, item in ipairs(cmsgpack.unpack(items)) do
  local id, kept = item[1] ~= '' and item[1] or tostring(at), {'', 'pending', ''}
  if keeps_others and former[id] then kept = cmsgpack.unpack(former[id]) end
  for field = 1, 3 do
    if item[field + 2] ~= '' then kept[field] = item[field + 2] end
  end
  todos[id] = not item[2] and kept[1] ~= '' and cmsgpack.pack(kept) or nil
end

local values, is_equal, done, current = {}, true, 0, ''
for id, value in pairs(todos) do
  is_equal = is_equal and former[id] == value
  local todo = cmsgpack.unpack(value)
  if todo[2] == 'completed' then done = done + 1 end
  if todo[2] == 'in_progress' then current = ', now: ' .. string.sub(todo[1], 1, PLAN_BYTES) end
  if #values < 2 * TODOS_MAX then values[#values + 1], values[#values + 2] = id, value end
end
if actor ~= '' and is_equal and #values == 2 * count then return {last_position()} end
if actor ~= '' then
  redis.call('DEL', k_todos(actor))
  if values[1] then
    redis.call('HSET', k_todos(actor), unpack(values))
    redis.call('PEXPIRE', k_todos(actor), KEPT_MS)
  end
  if redis.call('EXISTS', k_inst(actor)) == 1 then
    redis.call('HSET', k_inst(actor), 'plan',
      values[1] and done .. ' of ' .. #values / 2 .. ' todos completed' .. current or '')
  end
  redis.call('ZADD', k_todolists, now_ms, actor)
  redis.call('ZREMRANGEBYRANK', k_todolists, 0, -LISTS_MAX - 1)
end
return {emit(keeps_others and 'hook.todos_changed' or 'hook.todos_written', subject, payload)}
