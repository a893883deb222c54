-- limit_set: sets the rate limit of a command in one workspace, or removes it so that the declared one applies again.
--
-- uses  refuse
-- KEYS  setlimits
-- ARGV  field limit
-- Returns {}. `field` is `workspace command`; `limit` is '' to remove the limit.
local LIMITS_MAX = 10000
if limit == '' then
  redis.call('HDEL', k_setlimits, field)
else
  if redis.call('HEXISTS', k_setlimits, field) == 0 and redis.call('HLEN', k_setlimits) > LIMITS_MAX then
    return refuse(LIMIT, "too many rate limits are set; give some commands the rate 'default'",
      'reason', 'limits', 'limit', LIMITS_MAX)
  end
  redis.call('HSET', k_setlimits, field, limit)
end
redis.call('HINCRBY', k_setlimits, 'version', 1)
return {}
