-- list: returns the open questions.
--
-- uses  clock
-- KEYS  questions question
-- ARGV  given_ms
-- Returns {id, actor, call, age in ms} for each question, oldest first.
local LISTED_MAX = 1000
local ids_and_times = redis.call('ZRANGE', k_questions, 0, LISTED_MAX - 1, 'WITHSCORES')
local reply = {}
for at = 1, #ids_and_times, 2 do
  local id = ids_and_times[at]
  local asked_ms = ids_and_times[at + 1]
  local actor, call = unpack(redis.call('HMGET', k_question(id), 'actor', 'call'))
  reply[#reply + 1] = {id, actor, call, math.max(now_ms - asked_ms, 0)}
end
return reply
