-- split: creates the parts of a task for its holder, and releases the task until they are completed.
-- It uses no attempt. A repeated call changes nothing.
--
-- uses  presence sweep transitions ownership new_task refuse event dependencies
-- KEYS  task waits
-- ARGV  given_ms actor meta n instance epoch tasks places queue_max aging_setting
-- `tasks` and `places` are passed to new_tasks (MessagePack).
-- Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
local parts = cmsgpack.unpack(tasks)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if epoch ~= '' and tonumber(epoch) == t.options.split_epoch then return {last_position(), t.n, unpack(stored(n))} end
local refusal = not_holder(t, instance, epoch) or refuse_split(t) or refuse_tasks(parts, queue_max)
if refusal then return refusal end

for _, part in ipairs(parts) do part.options.depth = (t.options.depth or 0) + 1 end
local _, first = new_tasks(parts, cmsgpack.unpack(places), aging_setting)
-- A new task waits for its dependency's merge, but a part may belong to that very pull request.
for _, part in ipairs(parts) do
  for _, dependency in ipairs(part.open) do
    local number, status = unpack(dependency)
    if status == 'unmerged' then free_same_pull_request(number) end
  end
end
local dependencies = redis.call('HGET', k_task(n), 'deps') or ''
local last_holder = t.owner
for part = first, first + #parts - 1 do
  dependencies = dependencies .. string.format(' %d', part)
  redis.call('SADD', k_waits(part), t.n)
end
redis.call('HSET', k_task(n), 'deps', dependencies)
index_dependencies(t)
if t.status == 'in_progress' then t.attempts = t.attempts - 1 end
t.waiting = #parts
t.options.split_epoch = t.epoch
free_task(t)
local payload = '{' .. task_fields(t) .. ',"from":"' .. last_holder .. '","reason":"split"}'
return {emit('task.released', 't-' .. t.n, payload), t.n, unpack(stored(n))}
