-- limit_save: saves the token buckets that the owner of the rate limits has changed, and publishes its decision.
--
-- flags  allow-oom
-- uses  limit
-- KEYS  limitowner quotas
-- ARGV  given_ms owner receiver reply ...
-- Returns 1, or 0 if there is another owner: then the decision does not apply. `...` are the name of each bucket and
-- the ms until it is full. `receiver` is the process that asked, or '' for the owner itself.
if redis.call('GET', k_limitowner) ~= owner then return 0 end
for index = 5, #ARGV, 2 do save_bucket(ARGV[index], now_ms + ARGV[index + 1]) end
if receiver ~= '' then redis.call('PUBLISH', k_quotas(receiver), reply) end
return 1
