-- cursor_register: creates a consumer group. Events that it has not handled are not trimmed.
--
-- uses  consumer_group
-- KEYS  groups
-- ARGV  group partitions start
-- Returns 1 if the group is new, else 0; fails with CONFLICT if it exists with another number of partitions, with LIMIT
-- if there are too many groups. `start` is a position, '' for the oldest event or '$' for the next one.
local refusal = no_group(group, partitions)
if refusal then return refusal end
if redis.call('HEXISTS', k_groups, group) == 1 then return 0 end
begin_group(group, partitions, start)
return 1
