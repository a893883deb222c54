-- component_follow: renews a participant's lease, records its status and returns the desired state.
--
-- flags  allow-oom
-- uses  component
-- KEYS  component participants statuses
-- ARGV  given_ms component default process lease_ms epoch state error_message
-- Returns {strategy, epoch, phase, target, former, reason, sinceMs}; fails with LIMIT if the component is full.
-- The first participant stores the default strategy, so that all use the same one, even if their versions differ.
expire_participants()
local count = redis.call('ZCARD', k_participants(component))
if count >= PARTICIPANTS_MAX and not redis.call('ZSCORE', k_participants(component), process) then
  return refuse(LIMIT, 'the component has too many participants', 'reason', 'participants', 'limit', PARTICIPANTS_MAX)
end
local desired = read_desired()
if count == 0 and desired.epoch == 0 then
  desired.strategy = default
  redis.call('HSET', k_component(component), 'strategy', default)
end
redis.call('ZADD', k_participants(component), now_ms + math.min(lease_ms, PARTICIPANT_MAX_MS), process)
redis.call('HSET', k_statuses(component), process, epoch .. ' ' .. state .. ' ' .. error_message)
return desired_fields(desired)
