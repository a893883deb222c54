-- add: creates several tasks, all or none.
--
-- uses  presence sweep new_task refuse
-- ARGV  given_ms actor meta tasks places queue_max aging_setting
-- `tasks` and `places` are passed to new_tasks (MessagePack). Returns {position, number of the first task}.
local added = cmsgpack.unpack(tasks)
return refuse_tasks(added, queue_max) or {new_tasks(added, cmsgpack.unpack(places), aging_setting)}
