-- measure: returns the length of the merge queue, and the totals of its checks and waits.
--
-- uses  changes change_records status_facts
-- KEYS  queuedchanges changemeta
-- ARGV  given_ms
-- Returns {queued, checking, checks, their ms, waits, their ms}. Only the newest COUNTED_MAX changes are counted.
local COUNTED_MAX = 1000
local counts = {queued = 0, checking = 0, working = 0}
for _, id in ipairs(redis.call('ZREVRANGE', k_queuedchanges, 0, COUNTED_MAX - 1)) do
  local state = current_state(load_change(id))
  counts[state] = counts[state] + 1
end
local totals = redis.call('HMGET', k_changemeta, 'checks', 'checkMs', 'waits', 'waitMs')
return {counts.queued, counts.checking, unpack(totals)}
