-- dead_write: writes a dead letter and marks its event as processed.
--
-- flags  allow-oom
-- uses  processed event
-- KEYS  letters letterage lettermeta
-- ARGV  given_ms actor meta group partition holder fence position id letter payload
-- Returns {position, 1}, or {'', 0} if the event was processed already; fails with STALE if the partition was lost.
-- Without a `holder` no event is marked; without a `payload` no event is emitted. At most LETTERS_MAX dead letters are
-- kept: the oldest are deleted, which an event reports at most once in REPORT_EVERY_MS.
local LETTERS_MAX = 10000
local REPORT_EVERY_MS = 60000
if holder ~= '' then
  local refusal = not_holding(group, partition, holder, fence)
  if refusal then return refusal end
  if is_processed(group, partition, position) then return {'', 0} end
  mark_processed(group, partition, position)
end
redis.call('HSET', k_letters(group), id, partition .. ' ' .. letter)
redis.call('ZADD', k_letterage(group), now_ms, id)
local event_position = ''
if payload ~= '' then event_position = emit('event.dead', group, payload, 'partitionKey', id) end
local excess = redis.call('ZCARD', k_letterage(group)) - LETTERS_MAX
if excess > 0 then
  local oldest = redis.call('ZPOPMIN', k_letterage(group), excess)
  for at = 1, #oldest, 2 do redis.call('HDEL', k_letters(group), oldest[at]) end
  redis.call('HINCRBY', k_lettermeta(group), 'dropped', excess)
  local unreported = redis.call('HINCRBY', k_lettermeta(group), 'untold', excess)
  local reported_ms = tonumber(redis.call('HGET', k_lettermeta(group), 'toldMs') or 0)
  if now_ms - reported_ms >= REPORT_EVERY_MS or now_ms < reported_ms then
    redis.call('HSET', k_lettermeta(group), 'untold', 0, 'toldMs', now_ms)
    emit('event.dead_dropped', group, cjson.encode({group = group, count = unreported, reason = 'full'}))
  end
end
return {event_position, 1}
