-- lease_take: acquires a role that is free or whose lease has expired, with a new term.
--
-- flags  allow-oom
-- uses  clock
-- KEYS  role meta
-- ARGV  given_ms role owner lease_ms
-- Returns the term, or nil if another owner has a valid lease. The current owner keeps its term and extends the lease.
-- If the clock was set back, a lease is shortened to its original duration.
local lease = redis.call('HMGET', k_role(role), 'owner', 'term', 'untilMs', 'leaseMs')
local holder = lease[1] or ''
local term = tonumber(lease[2] or 0)
local until_ms = tonumber(lease[3] or 0)
local longest_ms = now_ms + (lease[4] or 0)
if until_ms > longest_ms then redis.call('HSET', k_role(role), 'untilMs', longest_ms) end
if holder ~= '' and holder ~= owner and until_ms > now_ms then return nil end
local floor = tonumber(redis.call('HGET', k_meta, 'roleFloor') or 0) -- the store may have lost lower terms
local is_new = holder ~= owner or term < floor
if is_new then term = math.max(term + 1, floor) end
redis.call('HSET', k_role(role), 'owner', owner, 'term', term, 'untilMs', now_ms + lease_ms, 'leaseMs', lease_ms)
return term
