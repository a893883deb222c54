-- call_ended: records that a tool call of the session `actor` has changed a checkout.
--
-- uses  agent_sessions event
-- KEYS  destroyed
-- ARGV  given_ms actor meta call payload loss text
-- `loss` (JSON, or '') is what it has destroyed, `text` the message about that. Returns {position}.
if loss ~= '' then
  local KEPT_MS, KEPT_MAX = 86400000, 20
  redis.call('ZADD', k_destroyed, string.sub(call, #'c-' + 1), string.format('%d ', now_ms) .. loss)
  redis.call('ZREMRANGEBYRANK', k_destroyed, 0, -1 - KEPT_MAX)
  redis.call('PEXPIRE', k_destroyed, KEPT_MS)
  send_message(session_of(actor), '', nil, text)
end
return {emit('undo.saved', call, payload)}
