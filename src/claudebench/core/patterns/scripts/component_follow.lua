-- component_follow: renews the membership of a process, records its status and returns the desired state.
--
-- flags  allow-oom
-- uses  component
-- KEYS  component members statuses
-- ARGV  given_ms component default process lease_ms epoch state error_message
-- Returns {strategy, epoch, phase, target, former, reason, sinceMs}; fails with LIMIT if there are too many members.
-- The first member stores the default strategy, so that all members use the same one, even if their versions differ.
expire_members()
local count = redis.call('ZCARD', k_members(component))
if count >= MEMBERS_MAX and not redis.call('ZSCORE', k_members(component), process) then
  return refuse(LIMIT, 'the component has too many members', 'reason', 'members', 'limit', MEMBERS_MAX)
end
local desired = read_desired()
if count == 0 and desired.epoch == 0 then
  desired.strategy = default
  redis.call('HSET', k_component(component), 'strategy', default)
end
redis.call('ZADD', k_members(component), now_ms + math.min(lease_ms, MEMBER_MAX_MS), process)
redis.call('HSET', k_statuses(component), process, epoch .. ' ' .. state .. ' ' .. error_message)
return desired_fields(desired)
