-- expiry: pauses the deletion of old data after a jump of the clock, so that a wrong clock deletes nothing.
-- uses  clock
-- KEYS  meta

-- Returns whether old data may be deleted. That is false for PAUSE_MS after the clock has advanced by more than JUMP_MS
-- between two calls. Servers call it at least every half an hour for each workspace. A store that was off for longer
-- than JUMP_MS has the same pause.
local function may_expire()
  local JUMP_MS = 172800000 -- 2 days
  local PAUSE_MS = 86400000 -- 1 day
  local MARK_EVERY_MS = 3600000 -- 1 hour
  local SET_BACK_MS = 60000 -- 1 minute

  local marks = redis.call('HMGET', k_meta, 'expirySeen', 'expiryFrom')
  local step_ms = now_ms - (marks[1] or now_ms)
  local from_ms = tonumber(marks[2] or 0)
  if step_ms > JUMP_MS then from_ms = now_ms + PAUSE_MS end
  if step_ms < -SET_BACK_MS then from_ms = 0 end -- the wrong clock was corrected
  if not marks[1] or step_ms > MARK_EVERY_MS or step_ms < -SET_BACK_MS then
    redis.call('HSET', k_meta, 'expirySeen', now_ms, 'expiryFrom', from_ms)
  end
  return now_ms >= from_ms
end
