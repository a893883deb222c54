-- gossip_view: returns the partition and all valid reports.
--
-- flags  allow-oom
-- uses  partition
-- KEYS  reports
-- ARGV  given_ms actor meta
-- Returns {has_event, sinceMs, sides, observer, views, ...}.
local reply = settle_partition()
for _, value in ipairs(redis.call('HGETALL', k_reports)) do reply[#reply + 1] = value end
return reply
