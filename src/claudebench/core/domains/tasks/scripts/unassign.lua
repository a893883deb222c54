-- unassign: releases a task from its holder, or only from `holder` if this is not ''.
--
-- flags  allow-oom
-- uses  presence sweep ownership queue refuse event
-- ARGV  given_ms actor meta n holder denied
-- `denied` keeps the holder from claiming it again at once.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if finished(t) then return refuse(CONFLICT, 'the task is already ' .. t.status, 'status', t.status) end
if t.owner == '' then return refuse(CONFLICT, 'the task has no holder', 'status', t.status) end
if holder ~= '' and holder ~= t.owner then
  return refuse(STALE, 'the task belongs to ' .. t.owner .. ' now', 'current', t.epoch)
end

local last_holder = t.owner
if t.status == 'in_progress' then t.attempts = t.attempts - 1 end
if denied == '1' then deny_for(t, last_holder) end
free_task(t)
local payload = '{' .. task_fields(t) .. ',"from":"' .. last_holder .. '","reason":"unassigned"}'
return {emit('task.released', 't-' .. t.n, payload), t.n, unpack(stored(n))}
