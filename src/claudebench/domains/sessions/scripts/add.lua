-- add: creates several tasks, all or none.
--
-- uses  presence sweep new_task refuse
-- KEYS  meta
-- ARGV  given_ms actor meta tasks places queue_max aging_setting
-- `tasks` is a list of `TaskToCreate`, `places` has for each of them the places in this list of those that it waits for
-- (both MessagePack). A place must be before that of the task. Returns {position, number of the first task}.
local new_tasks, waits_for = cmsgpack.unpack(tasks), cmsgpack.unpack(places)
local refusal = refuse_tasks(new_tasks, queue_max)
if refusal then return refusal end

local first, position = redis.call('HGET', k_meta, 'seq') or 0, nil
for at, new in ipairs(new_tasks) do
  local names = {}
  for place in string.gmatch(waits_for[at], '%d+') do
    local n = string.format('%d', first + place)
    new.depends_on = new.depends_on .. ' ' .. n
    new.open[#new.open + 1] = {n, 'pending'}
  end
  for n in string.gmatch(new.depends_on, '%d+') do names[#names + 1] = '"t-' .. n .. '"' end
  if names[1] then new.doc = string.sub(new.doc, 1, -2) .. ',"dependsOn":[' .. table.concat(names, ',') .. ']}' end
  position = new_task(new, aging_setting)
end
return {position, first + 1}
