-- cursor_commit: moves cursors to the positions that their holder has handled, and renews its leases.
-- Assessment: EXACTLY_ONCE_DELIVERY
--
-- flags  allow-oom
-- uses  clock processed
-- KEYS  group
-- ARGV  given_ms group holder lease_ms ...
-- The arguments `...` are partition, fence and position of each cursor. Returns the partitions that the holder has
-- lost, which are not changed. A position only moves forward; '' leaves it unchanged.
local lost = {}
for at = 5, #ARGV, 3 do
  local partition = ARGV[at]
  local fence = ARGV[at + 1]
  local position = ARGV[at + 2]
  if not_holding(group, partition, holder, fence) then
    lost[#lost + 1] = tonumber(partition)
  else
    mark_processed(group, partition, position)
    redis.call('HSET', k_group(group, partition), 'untilMs', now_ms + lease_ms, 'activeMs', now_ms)
  end
end
return lost
