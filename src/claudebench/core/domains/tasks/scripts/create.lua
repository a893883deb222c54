-- create: creates a task.
--
-- uses  presence sweep new_task refuse
-- ARGV  given_ms actor meta queue_max aging_setting task
-- `task` is a `TaskToCreate` (MessagePack). Returns {position, n, row, traceparent}; fails with LIMIT if the queue is
-- full or has too many different types and sets of required roles.
local new = cmsgpack.unpack(task)
shared.pending = shared.pending or count_pending()
local refusal = refuse_tasks({new}, queue_max, shared.pending)
if refusal then return refusal end

shared.pending = shared.pending + 1
local position, n, row = new_task(new, aging_setting)
return {position, n, row, new.traceparent or ''}
