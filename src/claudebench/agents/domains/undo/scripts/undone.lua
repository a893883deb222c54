-- undone: records an undo and notifies the affected agent sessions. If `call` is '', it only dismisses losses.
--
-- flags  allow-oom
-- uses  agent_sessions event
-- KEYS  destroyed
-- ARGV  given_ms actor meta call payload text settled
-- `payload` is the event's payload, which lists the `agents`. `text` is their message, as a JSON string. `settled`
-- holds the ids of the calls whose losses no longer need the user's attention. Returns {position}.
for call_number in string.gmatch(settled, '%d+') do
  redis.call('ZREMRANGEBYSCORE', k_destroyed, call_number, call_number)
end
if call == '' then return {emit('undo.dismissed', settled, '{}')} end
local notified = {}
for _, agent in ipairs(cjson.decode(payload).agents) do
  local session = session_of(agent)
  if not notified[session] then notified[session] = send_message(session, '', nil, text) end
end
return {emit('undo.applied', call, payload)}
