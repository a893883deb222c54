-- pause: reads whether deliveries are paused, or changes it.
--
-- flags  allow-oom
-- uses  clock
-- KEYS  pause
-- ARGV  given_ms step text
-- Returns {reason, time in ms, time of the last resume that skipped the backlog}; the reason is '' while deliveries
-- run. `step` is 'read', 'resume', 'pause' or 'start'. `text` is the reason for 'pause', and 'skip' for a 'resume' that
-- skips the backlog. For 'start' it identifies the data directory, '' if unknown: if another directory was stored
-- before, the data is a copy, so its deliveries are paused.
local is_copy = false
if step == 'start' and text ~= '' then
  local place = redis.call('HGET', k_pause, 'place')
  is_copy = place and place ~= text
  redis.call('HSET', k_pause, 'place', text)
end
if step == 'resume' then redis.call('HDEL', k_pause, 'reason', 'sinceMs') end
if step == 'resume' and text == 'skip' then redis.call('HSET', k_pause, 'skippedMs', now_ms) end
if (is_copy or step == 'pause') and redis.call('HEXISTS', k_pause, 'reason') == 0 then
  redis.call('HSET', k_pause, 'reason', is_copy and 'the data directory was copied or moved' or text, 'sinceMs', now_ms)
end
local stored = redis.call('HMGET', k_pause, 'reason', 'sinceMs', 'skippedMs')
return {stored[1] or '', tonumber(stored[2] or 0), tonumber(stored[3] or 0)}
