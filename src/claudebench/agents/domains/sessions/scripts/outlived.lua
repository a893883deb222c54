-- outlived: returns sessions that have outlived the attempt for which they were started.
--
-- uses  runs
-- KEYS  unwatched
-- ARGV  given_ms
-- Returns {instance, ...}. Of more than CHECKED_MAX candidates, each call checks a random choice.
local CHECKED_MAX = 100
local outlived = {}
for _, i in ipairs(redis.call('ZRANDMEMBER', k_unwatched, CHECKED_MAX)) do
  if has_outlived_attempt(i) then outlived[#outlived + 1] = i end
end
return outlived
