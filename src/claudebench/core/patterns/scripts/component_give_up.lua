-- component_give_up: rolls a switchover back. If the target was started, the members stop it first.
--
-- flags  allow-oom
-- uses  component event
-- ARGV  given_ms actor meta component default owner term epoch reason
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if no switchover is running
-- at this epoch.
local desired = read_desired()
local drains = desired.phase == 'draining'
local refusal = not_at(desired, drains and 'draining' or 'verifying')
if refusal then return refusal end
desired.phase, desired.reason = drains and 'steady' or 'rolling_back', reason
local payload = enter_phase(desired, 1)
return {emit(drains and 'pattern.switch.rolled_back' or 'pattern.switch.rolling_back', component, payload),
  desired.epoch}
