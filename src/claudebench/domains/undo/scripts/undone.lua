-- undone: records an undo, and sends a message to the agent sessions that it concerns. Without `call`, a dismissal.
--
-- flags  allow-oom
-- uses  agent_sessions event
-- KEYS  destroyed
-- ARGV  given_ms actor meta call payload text settled
-- `payload` is that of the event, with the `agents`. `text` is a JSON string. `settled` has the ids of the calls whose
-- losses no longer need a person. Returns {position}.
for n in string.gmatch(settled, '%d+') do redis.call('ZREMRANGEBYSCORE', k_destroyed, n, n) end
if call == '' then return {emit('undo.dismissed', settled, '{}')} end
local told = {}
for _, i in ipairs(cjson.decode(payload).agents) do
  local session = session_of(i)
  told[session] = told[session] or send_message(session, '', nil, text)
end
return {emit('undo.applied', call, payload)}
