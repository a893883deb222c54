-- remembered: returns all remembered answers, at most as many as `answer` stores.
--
-- uses  clock
-- KEYS  remembered
-- ARGV  given_ms
-- Returns {id, JSON, ..., now_ms}.
local reply = redis.call('HGETALL', k_remembered)
reply[#reply + 1] = now_ms
return reply
