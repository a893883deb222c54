-- offer: offers the most urgent free task to a session that works through the list.
-- It offers one task only, until the session calls next_task, and none that the session has given back.
-- So every agent can stop.
--
-- flags  allow-oom
-- uses  presence sweep session event
-- KEYS  session
-- ARGV  given_ms actor meta prompt
-- Without an offer, the turn of `prompt` has ended, and `wake` can start another one.
-- Returns {position, n, doc, row, result, error, text, metadata}; n is 0 if there is nothing to offer.
local limits = capabilities(actor)
local t, was_tried
if limits and wants_task(actor) then t, was_tried = pick_untried(actor, limits) end
if not t or was_tried then
  if prompt ~= '' and limits then redis.call('HSET', k_session(actor), 'idleAfter', prompt) end
  return {last_position(), 0}
end

offer_task(actor, t)
return {emit('session.task_offered', 't-' .. t.n, cjson.encode({taskId = 't-' .. t.n})), t.n, unpack(stored(t.n))}
