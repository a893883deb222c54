-- answered: returns the questions that a user answered in the last hour, newest question first.
--
-- uses  clock
-- KEYS  meta question remembered
-- ARGV  given_ms
-- Returns {id, actor, call, answer, ms since then, remembered answer or ''}, for at most ANSWERED_MAX of the
-- SCANNED_MAX newest questions. A remembered answer that was revoked is ''.
local ANSWERED_MAX = 20
local SCANNED_MAX = 100
local HOUR_MS = 3600000
local newest = tonumber(redis.call('HGET', k_meta, 'questionSeq') or 0)
local reply = {}
for number = newest, math.max(newest - SCANNED_MAX, 0) + 1, -1 do
  local id = 'q-' .. number
  local actor, call, answer, answered_ms, remembered =
    unpack(redis.call('HMGET', k_question(id), 'actor', 'call', 'answer', 'answeredMs', 'remembered'))
  if answer and now_ms - answered_ms < HOUR_MS and #reply < ANSWERED_MAX then
    if redis.call('HEXISTS', k_remembered, remembered) == 0 then remembered = '' end
    reply[#reply + 1] = {id, actor, call, answer, math.max(now_ms - answered_ms, 0), remembered}
  end
end
return reply
