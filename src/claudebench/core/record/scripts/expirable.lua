-- expirable: the position up to which the rows of the record may be deleted.
--
-- flags  allow-oom
-- uses  clock expiry
-- KEYS  evmeta
-- ARGV  given_ms
-- Returns the last position that was trimmed from the log, or '' for a day after a jump of the clock.
if not may_expire() then return '' end
return redis.call('HGET', k_evmeta, 'trimmed') or ''
