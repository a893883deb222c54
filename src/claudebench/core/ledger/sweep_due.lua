-- sweep_due: limits sweeps to one every 50 ms.
-- uses  clock
-- KEYS  meta fence
--
-- Defines sweep_is_due, gap_ms (the time since the last sweep), last_gap_ms (the one before) and grace_from. The first
-- sweep of a workspace fences off older servers. If an older server has used the workspace first, calls fail until it
-- is migrated.
local SWEEP_EVERY_MS = 50
local swept = shared.swept or redis.call('HMGET', k_meta, 'lastSweep', 'graceFrom', 'lastGap', 'aging', 'floor')
if not swept[1] and redis.call('SETNX', k_fence, 'fence') == 0 and redis.call('TYPE', k_fence).ok == 'hash' then
  return {-32001, 'the workspace is being migrated to a new schema version', 'reason', 'format', 'retryAfterMs', 250}
end
if not shared.swept then
  shared.swept = {now_ms} -- only the first call of a group sweeps
  shared.settings = {swept[4], swept[5]} -- saves `read_settings` a command
end
local gap_ms = now_ms - (swept[1] or now_ms)
local last_gap_ms = tonumber(swept[3] or 0)
local grace_from = tonumber(swept[2] or 0)
local sweep_is_due = not swept[1] or gap_ms < 0 or gap_ms >= SWEEP_EVERY_MS
