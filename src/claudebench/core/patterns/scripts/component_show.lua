-- component_show: returns the desired state of a component, the coordinator and the live members.
--
-- uses  component
-- KEYS  members statuses role
-- ARGV  given_ms component default
-- Returns {now, coordinator or '', term, remaining lease in ms, the seven fields of the desired state, and for each
-- member process, end of the membership in ms and status}.
local role = redis.call('HMGET', k_role('switch:' .. component), 'owner', 'term', 'untilMs')
local owner = role[1] or ''
local left_ms = owner ~= '' and math.max(0, (role[3] or 0) - now_ms) or 0 -- also if the clock has gone back
local answer = {now_ms, owner, tonumber(role[2] or 0), left_ms}
for _, field in ipairs(desired_fields(read_desired())) do answer[#answer + 1] = field end
for _, process in ipairs(live_members()) do
  answer[#answer + 1] = process
  answer[#answer + 1] = tonumber(redis.call('ZSCORE', k_members(component), process))
  answer[#answer + 1] = redis.call('HGET', k_statuses(component), process) or '0 stopped '
end
return answer
