-- count: counts the agent sessions of a workspace by state, the questions that wait for a user, and leased files.
--
-- uses  clock
-- KEYS  alive session work questions question leases
-- ARGV  given_ms silent_ms silent_call_ms
-- Returns {working, idle, silent, waiting, open questions, age of the oldest in ms, leased files}. A session with an
-- open question is waiting; a working one is silent after `silent_ms` without a hook, and during a tool call after
-- `silent_call_ms`, unless a worker has started it. Subagents, and sessions that have sent no hook, are left out. Of
-- more than SCANNED_MAX live instances or questions, the others are not counted.
local SCANNED_MAX = 1000
local counts = {working = 0, idle = 0, silent = 0, waiting = 0}
local asking = {}
local questions = redis.call('ZRANGE', k_questions, 0, SCANNED_MAX - 1, 'WITHSCORES')
for at = 1, #questions, 2 do asking[redis.call('HGET', k_question(questions[at]), 'session') or ''] = true end
for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf', 'LIMIT', 0, SCANNED_MAX)) do
  local state, seen_ms, calling = unpack(redis.call('HMGET', k_session(i), 'state', 'seen', 'calling'))
  if state and not string.find(i, '.', 1, true) then
    if asking[i] then state = 'waiting'
    elseif state == 'working' and seen_ms and redis.call('HEXISTS', k_work(i), 'startedFor') == 0 then
      if now_ms - seen_ms >= tonumber(calling == '1' and silent_call_ms or silent_ms) then state = 'silent' end
    end
    counts[state] = counts[state] + 1
  end
end
return {counts.working, counts.idle, counts.silent, counts.waiting, redis.call('ZCARD', k_questions),
  questions[2] and math.max(now_ms - questions[2], 0) or 0, redis.call('ZCARD', k_leases)}
