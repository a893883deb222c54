-- needs: returns what waits for a user: questions about tool calls and tasks, and the notices of ended runs.
--
-- uses  task run_notices
-- KEYS  questions question asking task
-- ARGV  given_ms
-- Returns {{ms at which it was asked, id of the question or task, instance, member}, ...}: the newest of each kind.
-- A notice has no id and no instance, and its text follows.
local NEEDS_MAX = 1000
local ids_and_times = redis.call('ZREVRANGE', k_questions, 0, NEEDS_MAX - 1, 'WITHSCORES')
local needs = {}
for at = 1, #ids_and_times, 2 do
  local id = ids_and_times[at]
  local asked_ms = tonumber(ids_and_times[at + 1])
  local actor, call = unpack(redis.call('HMGET', k_question(id), 'actor', 'call'))
  needs[#needs + 1] = {asked_ms, id, actor, cjson.decode(call).member or ''}
end
for _, n in ipairs(redis.call('ZREVRANGE', k_asking, 0, NEEDS_MAX - 1)) do
  local question = cjson.decode(redis.call('HGET', k_task(n), 'result'))
  needs[#needs + 1] = {question.at, 't-' .. n, question.by, member_in(load_task(n).sig)}
end
for _, notice in ipairs(recent_run_notices()) do
  local member, at_ms, text = unpack(notice)
  needs[#needs + 1] = {at_ms, '', '', member, text}
end
return needs
