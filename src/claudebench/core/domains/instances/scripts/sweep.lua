-- sweep: expires instances, leases and votes. Every changing script does this too; servers run this one on a timer.
--
-- flags  allow-oom
-- uses  postpone sweep once overdue
-- KEYS  alive lease freeing delayed votes batchwork placed component loss
-- ARGV  given_ms actor meta may_postpone
-- Returns the number of instances, leases, tasks, votes and batches that a later sweep may have to handle soon; 1 if
-- the workspace uses so many idempotency keys that they are deleted early, else 0; the id of a batch without a
-- processor, or ''; 1 if servers must schedule its tasks, else 0; 1 if it has a loss, else 0; and 1 if its sweeps
-- are postponed, else 0. Servers visit each idle workspace at least every SOON_MS.
local SOON_MS = 1200000
end_overdue_votes()
postpone_sweeps()
local soon = redis.call('ZCOUNT', k_delayed, '-inf', now_ms + SOON_MS)
  + redis.call('ZCOUNT', k_votes, '-inf', now_ms + SOON_MS)
local alive = redis.call('ZCARD', k_alive)
local waiting = alive + redis.call('ZCARD', k_lease) + redis.call('SCARD', k_freeing) + redis.call('ZCARD', k_batchwork)
local strategy = redis.call('HGET', k_component('scheduler'), 'strategy') or 'distributed'
local is_scheduled = (alive > 0 and strategy ~= 'distributed') or redis.call('EXISTS', k_placed) == 1
return {waiting + soon, has_too_many_keys() and 1 or 0, first_expired(k_batchwork) or '', is_scheduled and 1 or 0,
  redis.call('EXISTS', k_loss), can_wait and 1 or 0}
