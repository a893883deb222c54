-- list: returns the rows of days or tasks. `scopes` is MessagePack.
--
-- flags  allow-oom
-- KEYS  usage usagelimits
-- ARGV  scopes
-- Returns {limits of subscriptions, then the fields and values of each scope}.
local reply = {redis.call('HVALS', k_usagelimits)}
for index, scope in ipairs(cmsgpack.unpack(scopes)) do reply[index + 1] = redis.call('HGETALL', k_usage(scope)) end
return reply
