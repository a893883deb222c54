-- batch_renew: extends a claim on items, because their processor is still running them.
--
-- flags  allow-oom
-- uses  batch
-- KEYS  batchclaims batchwork
-- ARGV  given_ms id claim
-- Returns 1, or 0 if another processor has taken over the items or the batch has ended.
if not redis.call('ZSCORE', k_batchclaims(id), claim) then return 0 end
redis.call('ZADD', k_batchclaims(id), now_ms + LEASE_MS, claim)
redis.call('ZADD', k_batchwork, now_ms + LEASE_MS, id)
return 1
