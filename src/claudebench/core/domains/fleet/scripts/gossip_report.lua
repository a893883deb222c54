-- gossip_report: replaces the report of an observer about the servers and instances that it reaches.
-- Assessment: GOSSIP_HEALTH_UPDATE
--
-- flags  allow-oom
-- uses  partition refuse
-- KEYS  reports reportage lost
-- ARGV  given_ms actor meta observer views lost
-- `views` is MessagePack: {subject, is_reached, incarnation} for each subject; `lost` is how many are not reached.
-- Returns {has_event, sinceMs, sides} of the partition.
local OBSERVERS_MAX = 50 -- instances; a server, whose reports have no actor, is never refused
local is_new = actor ~= '' and not redis.call('ZSCORE', k_reportage, observer)
if is_new and redis.call('ZCOUNT', k_reportage, now_ms, '+inf') >= OBSERVERS_MAX then
  return refuse(LIMIT, 'the workspace has too many observers; send reports from fewer instances', 'reason', 'observers',
    'limit', OBSERVERS_MAX)
end
redis.call('ZADD', k_reportage, now_ms + REPORT_MS, observer)
redis.call('HSET', k_reports, observer, views)
if lost == '0' then redis.call('HDEL', k_lost, observer) else redis.call('HSET', k_lost, observer, lost) end
return settle_partition()
