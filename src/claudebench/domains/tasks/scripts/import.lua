-- import: creates the tasks of a list that were never imported before, all or none. They get ids in its order.
--
-- uses  presence sweep new_task dependencies refuse event
-- KEYS  meta imported
-- ARGV  given_ms actor meta items queue_max aging_setting
-- `items` is a MessagePack list of {key, `TaskToCreate`, dependencies}. A dependency is a place in this list, or the
-- number of a task as text; they form no circle. Returns {position, {n, state}, ...}, see `ImportedItem`.
local IMPORTED_MAX = 200000
local rows, reply, tasks = cmsgpack.unpack(items), {}, {}
local last = tonumber(redis.call('HGET', k_meta, 'seq') or 0)
for at, row in ipairs(rows) do
  local n = tonumber(redis.call('HGET', k_imported, row[1]))
  if not n then tasks[#tasks + 1], row[2].key, row[2].at = row[2], row[1], at end
  reply[at] = n and {n, fate(n)} or {last + #tasks, 'new'}
end
if tasks[1] and redis.call('HLEN', k_imported) + #tasks > IMPORTED_MAX then
  return refuse(LIMIT, 'this workspace has imported too many tasks; use task.create', 'limit', IMPORTED_MAX)
end
local refusal = tasks[1] and refuse_tasks(tasks, queue_max)
if refusal then return refusal end
for _, new in ipairs(tasks) do
  local numbers = {}
  for _, each in ipairs(rows[new.at][3]) do
    local other = reply[each] -- nil for the number of a task
    local n = other and string.format('%d', other[1]) or each
    local open = other and other[1] > last and {{n, 'pending'}} or open_dependencies(n)
    if type(open[1]) == 'number' then return refuse(open[1], open[2], 'id', 't-' .. n, 'item', new.at) end
    if not numbers[n] then numbers[#numbers + 1], numbers[n], new.open[#new.open + 1] = n, true, open[1] end
  end
  new.depends_on = table.concat(numbers, ' ')
  local ids = table.concat(numbers, '","t-')
  if ids ~= '' then new.doc = string.sub(new.doc, 1, -2) .. ',"dependsOn":["t-' .. ids .. '"]}' end
end

for _, new in ipairs(tasks) do
  redis.call('HSET', k_imported, new.key, reply[new.at][1])
  if new.open[1] then reply[new.at][2] = 'waiting' end
  new_task(new, aging_setting)
end
return {last_position(), unpack(reply)}
