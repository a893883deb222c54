-- list: returns the rows of days or tasks. `scopes` is MessagePack.
--
-- flags  allow-oom
-- KEYS  usage usagelimits
-- ARGV  scopes
-- Returns {limits of subscriptions, then the fields and values of each scope}.
local found = {redis.call('HVALS', k_usagelimits)}
for at, scope in ipairs(cmsgpack.unpack(scopes)) do found[at + 1] = redis.call('HGETALL', k_usage(scope)) end
return found
