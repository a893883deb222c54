-- close: removes a question of the session of `actor` that needs no answer any more.
--
-- flags  allow-oom
-- uses  refuse event questions persons
-- KEYS  question asked
-- ARGV  given_ms actor meta id reason in_dialog
-- Returns {position, id, state, reason, 0, 1 if answered in the dialog}; the position is '' if it was not open.
local state, former_reason, asker, session, call_hash, member, was_in_dialog =
  unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'actor', 'session', 'callHash', 'member', 'inDialog'))
if not state or session ~= session_of(actor) or not is_for_caller(member) then
  return refuse(NOT_FOUND, 'this session has no approval request ' .. id)
end
if state ~= 'open' then return {'', id, state, former_reason, 0, was_in_dialog and 1 or 0} end
redis.call('HDEL', k_asked(session), call_hash)
return {close_question(id, asker, reason, in_dialog == '1'), id, 'closed', reason, 0, tonumber(in_dialog)}
