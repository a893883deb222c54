-- call_ended: records that a tool call of the session `actor` has changed a checkout.
--
-- uses  agent_sessions event
-- KEYS  destroyed
-- ARGV  given_ms actor meta call payload loss text
-- `loss` (JSON, or '') describes the uncommitted work that the call destroyed. A loss is stored for the user, and the
-- message `text` is sent to the agent. Returns {position}.
if loss ~= '' then
  local KEPT_MS = 86400000
  local KEPT_MAX = 20
  local call_number = string.sub(call, #'c-' + 1)
  redis.call('ZADD', k_destroyed, call_number, string.format('%d ', now_ms) .. loss)
  redis.call('ZREMRANGEBYRANK', k_destroyed, 0, -1 - KEPT_MAX)
  redis.call('PEXPIRE', k_destroyed, KEPT_MS)
  send_message(session_of(actor), '', nil, text)
end
return {emit('undo.saved', call, payload)}
