-- write: replaces the todo list of the actor, or changes single todos. A list that stays the same appends no event.
--
-- uses  presence event
-- KEYS  todos todolists inst
-- ARGV  given_ms actor meta subject items is_change payload
-- `items` is a list of {id, is removed, content, status, active form} (MessagePack); an empty text is unchanged.
-- Without an actor, nothing is stored, and only the event is appended. Returns {position}.
local TODOS_MAX = 1000
local LISTS_MAX = 1000
local KEPT_MS = 604800000
local PLAN_BYTES = 200
local previous = {}
local todos = {}
local count = 0
local keeps_others = is_change == '1'
local fields = actor ~= '' and redis.call('HGETALL', k_todos(actor)) or {}
for at = 1, #fields, 2 do
  previous[fields[at]] = fields[at + 1]
  count = count + 1
  if keeps_others then todos[fields[at]] = fields[at + 1] end
end
for at, change in ipairs(cmsgpack.unpack(items)) do
  local id, is_removed, content, status, active_form = unpack(change)
  if id == '' then id = tostring(at) end
  local todo = {'', 'pending', ''} -- content, status, active form
  if keeps_others and previous[id] then todo = cmsgpack.unpack(previous[id]) end
  for field, text in ipairs({content, status, active_form}) do
    if text ~= '' then todo[field] = text end
  end
  if is_removed or todo[1] == '' then todos[id] = nil else todos[id] = cmsgpack.pack(todo) end
end

local values = {}
local is_equal = true
local done = 0
local current = ''
for id, value in pairs(todos) do
  is_equal = is_equal and previous[id] == value
  local content, status = unpack(cmsgpack.unpack(value))
  if status == 'completed' then done = done + 1 end
  if status == 'in_progress' then current = ', now: ' .. string.sub(content, 1, PLAN_BYTES) end
  if #values < 2 * TODOS_MAX then
    values[#values + 1] = id
    values[#values + 1] = value
  end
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
