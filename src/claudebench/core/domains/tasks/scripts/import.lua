-- import: creates the tasks of a list that were never imported before, all or none. They get ids in its order.
--
-- uses  presence sweep new_task dependencies refuse event
-- KEYS  meta imported
-- ARGV  given_ms actor meta items queue_max aging_setting
-- `items` is a MessagePack list of {key, `TaskToCreate`, dependencies}. A dependency is a place in this list, or the
-- number of a task as text; they form no cycle. Returns {position, {n, state}, ...}, see `ImportedItem`.
local IMPORTED_MAX = 200000
local rows = cmsgpack.unpack(items)
local reply = {}
local tasks = {}
local highest_existing = tonumber(redis.call('HGET', k_meta, 'seq') or 0)

-- Find the items that are new, and the numbers that their tasks will get.
for at, row in ipairs(rows) do
  local key, new, dependencies = unpack(row)
  local n = tonumber(redis.call('HGET', k_imported, key))
  if n then
    reply[at] = {n, fate(n)}
  else
    new.key = key
    new.at = at
    new.listed_dependencies = dependencies
    tasks[#tasks + 1] = new
    reply[at] = {highest_existing + #tasks, 'new'}
  end
end
if tasks[1] and redis.call('HLEN', k_imported) + #tasks > IMPORTED_MAX then
  return refuse(LIMIT, 'this workspace has imported too many tasks; use task.create', 'limit', IMPORTED_MAX)
end
local refusal = tasks[1] and refuse_tasks(tasks, queue_max)
if refusal then return refusal end

-- Resolve all dependencies before the first write, because a missing one refuses the whole list.
for _, new in ipairs(tasks) do
  local numbers = {}
  local seen = {}
  for _, dependency in ipairs(new.listed_dependencies) do
    local n = dependency
    local is_new = false
    if reply[dependency] then -- a position in the list, not a task number
      local number = reply[dependency][1]
      n = string.format('%d', number)
      is_new = number > highest_existing
    end
    local open = is_new and {{n, 'pending'}} or open_dependencies(n)
    local is_refusal = type(open[1]) == 'number' -- then it is {code, message}
    if is_refusal then return refuse(open[1], open[2], 'id', 't-' .. n, 'item', new.at) end
    if not seen[n] then
      seen[n] = true
      numbers[#numbers + 1] = n
      new.open[#new.open + 1] = open[1]
    end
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
