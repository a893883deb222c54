-- close: removes a question of the session of `actor` that needs no answer any more.
--
-- flags  allow-oom
-- uses  refuse event questions persons
-- KEYS  question asked
-- ARGV  given_ms actor meta id reason
-- Returns {position, id, state, reason, 0}; the position is '' if the question was not open.
local state, former_reason, asker, session, call_hash, member =
  unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'actor', 'session', 'callHash', 'member'))
if not state or session ~= session_of(actor) or not is_for_caller(member) then
  return refuse(NOT_FOUND, 'this session has no question ' .. id)
end
if state ~= 'open' then return {'', id, state, former_reason, 0} end
redis.call('HDEL', k_asked(session), call_hash)
return {close_question(id, asker, reason), id, 'closed', reason, 0}
