-- notice: appends one notice for the questions that have waited for `after_ms`, unless an earlier notice covered them.
--
-- uses  clock event
-- KEYS  webhook
-- ARGV  given_ms actor meta id times after_ms
-- `times` is a JSON list of when each question was asked. Returns {position or '', ms up to which questions are
-- covered}. A due question is old enough that every server sees it, so one stored time prevents gaps and duplicates.
local PAUSE_MS = 30000 -- between two notices
local doc, covered_ms, notice_ms = unpack(redis.call('HMGET', k_webhook(id), 'doc', 'coveredMs', 'noticeMs'))
covered_ms = tonumber(covered_ms) or 0
if not doc or now_ms - (notice_ms or 0) < PAUSE_MS then return {'', covered_ms} end
local until_ms = covered_ms
for _, since_ms in ipairs(cjson.decode(times)) do
  if now_ms - since_ms >= tonumber(after_ms) then until_ms = math.max(until_ms, since_ms) end
end
if until_ms == covered_ms then return {'', covered_ms} end
redis.call('HSET', k_webhook(id), 'coveredMs', until_ms, 'noticeMs', now_ms)
return {emit('webhook.notice_created', id, cjson.encode({afterMs = covered_ms, untilMs = until_ms})), until_ms}
