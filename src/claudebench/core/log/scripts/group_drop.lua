-- group_drop: deletes a consumer group, even if a process holds it.
--
-- flags  allow-oom
-- uses  consumer_group
-- ARGV  group
-- Returns 1 if the group existed, else 0.
return end_group(group)
