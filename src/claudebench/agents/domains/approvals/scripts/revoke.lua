-- revoke: deletes a remembered answer.
--
-- flags  allow-oom
-- uses  refuse event persons
-- KEYS  answers remembered
-- ARGV  given_ms actor meta id
-- Returns {position, the answer as JSON}.
local answer_json = redis.call('HGET', k_remembered, id)
if not answer_json then
  return refuse(NOT_FOUND, 'there is no remembered answer ' .. id .. '; list them with: claudebench guard rules list')
end
local answer = cjson.decode(answer_json)
if not is_for_caller(answer.member) then
  return refuse(UNAUTHORIZED, id .. ' covers the agents of another user; ask them or an operator to revoke it')
end
redis.call('HDEL', k_answers(answer.session), answer.hash)
redis.call('HDEL', k_remembered, id)
return {emit('approval.revoked', id, cjson.encode({covers = answer.covers})), answer_json}
