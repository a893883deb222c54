-- retry: resets a finished task to pending. Only a user can retry a dead letter.
--
-- uses  presence sweep task transitions refuse event
-- ARGV  given_ms actor meta n epoch is_person
-- `epoch` is the epoch in which the task ended, or ''.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
if refuse_task(t) then return refuse_task(t) end
if t.options.is_asking then return refuse_asking(t) end
if not finished(t) then
  return refuse(CONFLICT, 'the task is ' .. t.status .. ', so it cannot be retried', 'status', t.status)
end
if is_stale(t, epoch) then return stale(t, 'the task was retried, and has ended again') end
local refusal = refuse_reopen(t, is_person == '1')
if refusal then return refusal end

local position = retry_task(t)
return {position, t.n, unpack(stored(n))}
