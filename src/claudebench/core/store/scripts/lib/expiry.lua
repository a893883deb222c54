-- expiry: pauses the deletion of old data after a jump of the clock, so that a wrong clock deletes nothing.
-- uses  clock
-- KEYS  meta
--
-- Defines may_expire(). It returns false for PAUSE_MS after a step of more than JUMP_MS since an earlier call. Servers
-- call it at least every half an hour for each workspace; a store that was off for so long has the same pause.
local JUMP_MS, PAUSE_MS, MARK_EVERY_MS, SET_BACK_MS = 172800000, 86400000, 3600000, 60000
local function may_expire()
  local marks = redis.call('HMGET', k_meta, 'expirySeen', 'expiryFrom')
  local step_ms, from_ms = now_ms - (marks[1] or now_ms), tonumber(marks[2] or 0)
  if step_ms > JUMP_MS then from_ms = now_ms + PAUSE_MS end
  if step_ms < -SET_BACK_MS then from_ms = 0 end -- the wrong clock was corrected
  if not marks[1] or step_ms > MARK_EVERY_MS or step_ms < -SET_BACK_MS then
    redis.call('HSET', k_meta, 'expirySeen', now_ms, 'expiryFrom', from_ms)
  end
  return now_ms >= from_ms
end
