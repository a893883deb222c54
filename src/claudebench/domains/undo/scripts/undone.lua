-- undone: records an undo, and sends a message to the agent sessions that it concerns.
--
-- flags  allow-oom
-- uses  agent_sessions event
-- ARGV  given_ms actor meta call payload text
-- `payload` is that of the event, with the `agents`. `text` is a JSON string. Returns {position}.
local told = {}
for _, i in ipairs(cjson.decode(payload).agents) do
  local session = session_of(i)
  told[session] = told[session] or send_message(session, '', nil, text)
end
return {emit('undo.applied', call, payload)}
