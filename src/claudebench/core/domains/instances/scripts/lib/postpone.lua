-- postpone: skips the sweeps of a workspace in which nothing is due for minutes, because each sweep writes.
-- uses  clock sweep_due
-- KEYS  meta alive delayed votes lease freeing batchwork placed
--
-- Needs `may_postpone`. Defines postpone_sweeps(), which stores that no sweep is expected for five to ten minutes, so
-- that the gap does not count as an outage of the store. The next sweep ends this. All workspaces renew it together.
local PERIOD_MS = 300000
local MARGIN_MS = 60000
local postpone_to_ms = now_ms - now_ms % PERIOD_MS + 2 * PERIOD_MS
local function is_due_soon(key) return redis.call('ZCOUNT', key, '-inf', postpone_to_ms + MARGIN_MS) > 0 end
local can_wait = may_postpone == '1' and redis.call('EXISTS', k_lease, k_freeing, k_batchwork, k_placed) == 0
  and not (is_due_soon(k_alive) or is_due_soon(k_delayed) or is_due_soon(k_votes))
local is_postponed = can_wait and gap_ms >= 0 and tonumber(redis.call('HGET', k_meta, 'postponed')) == postpone_to_ms
if is_postponed then sweep_is_due = false end
local function postpone_sweeps()
  if not can_wait or is_postponed then return end
  -- The next command must sweep, however soon it comes: it may add a deadline.
  redis.call('HSET', k_meta, 'postponed', postpone_to_ms, 'lastSweep', now_ms - SWEEP_EVERY_MS)
end
