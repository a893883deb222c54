-- component_give_up: rolls a switchover back. If the target was started, the participants stop it first.
--
-- flags  allow-oom
-- uses  component event
-- ARGV  given_ms actor meta component default owner term epoch reason
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if no switchover is running
-- at this epoch.
local desired = read_desired()
local is_draining = desired.phase == 'draining'
local refusal = not_at(desired, is_draining and 'draining' or 'verifying')
if refusal then return refusal end
desired.reason = reason
if is_draining then -- no participant has started the target, so the rollback is complete at once
  desired.phase = 'steady'
  return {emit('pattern.switch.rolled_back', component, enter_phase(desired, 1)), desired.epoch}
end
desired.phase = 'rolling_back'
return {emit('pattern.switch.rolling_back', component, enter_phase(desired, 1)), desired.epoch}
