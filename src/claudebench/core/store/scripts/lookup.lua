-- lookup: returns what is stored under a name for all workspaces; without a value, it first stores `value` there.
--
-- flags  allow-oom
-- uses  clock expiry
-- KEYS  lookup lookupage
-- ARGV  given_ms name value kept_ms replaces
-- A stored value is only replaced if `replaces` is 1. An empty `value` stores nothing.
-- Returns the stored value, '' if there is none. Each call deletes up to two expired names.
local NAMES_MAX = 100000
local stored = value
if replaces ~= '1' then stored = redis.call('HGET', k_lookup, name) or value end
if stored ~= '' then
  redis.call('HSET', k_lookup, name, stored)
  redis.call('ZADD', k_lookupage, 'GT', now_ms + kept_ms, name)
end
local is_full = redis.call('ZCARD', k_lookupage) > NAMES_MAX
for _, old in ipairs(redis.call('ZRANGEBYSCORE', k_lookupage, '-inf', is_full and '+inf' or now_ms, 'LIMIT', 0, 2)) do
  if is_full or may_expire() then
    redis.call('HDEL', k_lookup, old)
    redis.call('ZREM', k_lookupage, old)
  end
end
return stored
