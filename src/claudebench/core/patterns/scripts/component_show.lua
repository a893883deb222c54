-- component_show: returns the desired state of a component, the coordinator and the live participants.
--
-- uses  component
-- KEYS  participants statuses role
-- ARGV  given_ms component default
-- Returns {now, coordinator or '', term, remaining lease in ms, the seven fields of the desired state, and for each
-- participant its process, end of the lease in ms and status}.
local owner, term, until_ms = unpack(redis.call('HMGET', k_role('switch:' .. component), 'owner', 'term', 'untilMs'))
owner = owner or ''
local left_ms = 0 -- a released lease has no time left, even if the clock has gone back
if owner ~= '' then left_ms = math.max(0, (until_ms or 0) - now_ms) end
local reply = {now_ms, owner, tonumber(term or 0), left_ms}
for _, field in ipairs(desired_fields(read_desired())) do reply[#reply + 1] = field end
for _, process in ipairs(live_participants()) do
  reply[#reply + 1] = process
  reply[#reply + 1] = tonumber(redis.call('ZSCORE', k_participants(component), process))
  reply[#reply + 1] = redis.call('HGET', k_statuses(component), process) or '0 stopped '
end
return reply
