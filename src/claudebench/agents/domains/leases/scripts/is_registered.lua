-- is_registered: checks whether a session has not ended.
--
-- KEYS  inst
-- ARGV  session
-- Returns 1 if it is registered, else 0.
return redis.call('EXISTS', k_inst(session))
