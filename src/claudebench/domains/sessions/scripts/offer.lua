-- offer: offers the most urgent free task to a session that works through the list.
-- It offers one task only, until the session calls next_task, and none that the session has given back.
-- So every agent can stop.
--
-- flags  allow-oom
-- uses  presence sweep session event
-- KEYS  work
-- ARGV  given_ms actor meta
-- Returns {position, n, doc, row, result, error, text, metadata}; n is 0 if there is nothing to offer.
local work, limits = redis.call('HMGET', k_work(actor), 'keepGoing', 'offered'), capabilities(actor)
local is_idle = work[1] == '1' and not work[2] and limits and not current_tasks(actor)[1]
local t, was_tried
if is_idle then t, was_tried = pick_untried(actor, limits) end
if not t or was_tried then return {last_position(), 0} end

set_work(actor, 'offered', t.n)
return {emit('session.task_offered', 't-' .. t.n, cjson.encode({taskId = 't-' .. t.n})), t.n, unpack(stored(t.n))}
