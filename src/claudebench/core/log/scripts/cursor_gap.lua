-- cursor_gap: records that events were trimmed before a consumer group had read them.
--
-- flags  allow-oom
-- uses  consumer_group
-- KEYS  group
-- ARGV  given_ms actor meta group partition from to
-- Returns 1, or 0 if the group no longer exists.
if redis.call('EXISTS', k_group(group, partition)) == 0 then return 0 end
record_gap(group, partition, from, to)
return 1
