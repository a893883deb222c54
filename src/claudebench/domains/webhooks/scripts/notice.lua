-- notice: appends one notice for the needs that have waited for `after_ms`, unless an earlier notice has covered them.
--
-- uses  clock event
-- KEYS  webhook
-- ARGV  given_ms actor meta id times after_ms
-- `times` is a JSON list of when each need began. Returns {position or '', ms up to which needs are covered}. A need
-- that is due is so old that every server lists it, so this one time is enough to cover each need once.
local PAUSE_MS = 30000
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
