-- lease_show: reads a role lease.
--
-- uses  clock
-- KEYS  role
-- ARGV  given_ms role
-- Returns {owner or '', term, remaining ms}, which is at most the duration of the lease.
local owner, term, until_ms, lease_ms = unpack(redis.call('HMGET', k_role(role), 'owner', 'term', 'untilMs', 'leaseMs'))
local left_ms = math.min((until_ms or 0) - now_ms, tonumber(lease_ms or 0))
return {owner or '', tonumber(term or 0), math.max(0, left_ms)}
