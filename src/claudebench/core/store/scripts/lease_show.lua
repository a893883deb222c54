-- lease_show: reads a role lease.
--
-- uses  clock
-- KEYS  role
-- ARGV  given_ms role
-- Returns {owner or '', term, remaining ms}, which is at most the duration of the lease.
local kept = redis.call('HMGET', k_role(role), 'owner', 'term', 'untilMs', 'leaseMs')
return {kept[1] or '', tonumber(kept[2] or 0), math.max(0, math.min((kept[3] or 0) - now_ms, tonumber(kept[4] or 0)))}
