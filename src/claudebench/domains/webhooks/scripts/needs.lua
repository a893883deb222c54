-- needs: returns the questions that wait for a person: those about tool calls, and those of tasks.
--
-- uses  task
-- KEYS  questions question asking task
-- Returns {{ms at which it was asked, id of the question or task, instance, member}, ...}: the newest of each kind.
local NEEDS_MAX = 1000
local found, needs = redis.call('ZREVRANGE', k_questions, 0, NEEDS_MAX - 1, 'WITHSCORES'), {}
for at = 1, #found, 2 do
  local actor, call = unpack(redis.call('HMGET', k_question(found[at]), 'actor', 'call'))
  needs[#needs + 1] = {tonumber(found[at + 1]), found[at], actor, cjson.decode(call).member or ''}
end
for _, n in ipairs(redis.call('ZREVRANGE', k_asking, 0, NEEDS_MAX - 1)) do
  local question = cjson.decode(redis.call('HGET', k_task(n), 'result'))
  needs[#needs + 1] = {question.at, 't-' .. n, question.by, member_in(load_task(n).sig)}
end
return needs
