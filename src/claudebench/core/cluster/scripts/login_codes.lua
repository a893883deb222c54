-- login_codes: adds the hash of a code that signs a browser in, or takes it.
--
-- flags  allow-oom
-- KEYS  logins
-- ARGV  step hash
-- Returns 0 if there is no such hash to take. `step` is 'add' or 'take'. Of more than CODES_MAX, the oldest is dropped.
local CODES_MAX = 100
if step == 'take' then return redis.call('LREM', k_logins, 1, hash) end
redis.call('LPUSH', k_logins, hash)
redis.call('LTRIM', k_logins, 0, CODES_MAX - 1)
return 1
