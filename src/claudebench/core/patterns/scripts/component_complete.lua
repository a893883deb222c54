-- component_complete: completes a switchover after every participant has started and verified the target.
--
-- flags  allow-oom
-- uses  component event
-- ARGV  given_ms actor meta component default owner term epoch
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if the component is not verifying
-- at this epoch, or a live participant does not run the target.
local desired = read_desired()
local refusal = not_at(desired, 'verifying') or not_all(desired, 'running')
if refusal then return refusal end
desired.phase = 'steady'
return {emit('pattern.switch.completed', component, enter_phase(desired, 0)), desired.epoch}
