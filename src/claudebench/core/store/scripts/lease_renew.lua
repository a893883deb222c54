-- lease_renew: extends a role lease, even an expired one that no other process has taken.
--
-- flags  allow-oom
-- uses  clock term
-- KEYS  role
-- ARGV  given_ms role owner term lease_ms
-- Returns 1, or the error STALE if another owner has taken the role.
-- With `lease_ms` 0 the lease has no end, until another process tries to take it and so shortens it.
local NO_END = '9007199254740991'
local holds, refusal = holds_term(role, owner, term)
if not holds then return refusal end
if lease_ms ~= '0' then
  redis.call('HSET', k_role(role), 'untilMs', now_ms + lease_ms, 'leaseMs', lease_ms)
elseif redis.call('HGET', k_role(role), 'untilMs') ~= NO_END then
  redis.call('HSET', k_role(role), 'untilMs', NO_END)
end
return 1
