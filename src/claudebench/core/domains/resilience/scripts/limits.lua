-- limits: returns all rate limits that operators have set, if they have changed since the version `since`.
--
-- KEYS  setlimits
-- ARGV  since
-- Returns {version, {field, limit, ...}}. Without a change, the list is empty.
local version = redis.call('HGET', k_setlimits, 'version') or '0'
return {version, version == since and {} or redis.call('HGETALL', k_setlimits)}
