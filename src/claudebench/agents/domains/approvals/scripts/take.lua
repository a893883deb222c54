-- take: returns the answer to a question. If `actor` belongs to its session, the next equal call is a new question.
--
-- flags  allow-oom
-- uses  refuse questions persons
-- KEYS  questions question
-- ARGV  given_ms actor meta id
-- Returns {id, state, reason, age in ms}. The age of a question that has ended is 0.
local state, reason, session, call_hash, member =
  unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'session', 'callHash', 'member'))
if not state then
  return refuse(NOT_FOUND, 'there is no approval request ' .. id .. ' any more; repeat the call to ask again')
end
if not is_for_caller(member) then return refuse(UNAUTHORIZED, id .. ' is a request of another user') end
if state == 'open' then return {id, 'open', '', math.max(now_ms - redis.call('ZSCORE', k_questions, id), 0)} end
if session == session_of(actor) then use_answer(id, session, call_hash) end
return {id, state, reason, 0}
