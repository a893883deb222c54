-- component_undo: puts the former strategy in force again after every participant has stopped the target.
--
-- flags  allow-oom
-- uses  component event
-- ARGV  given_ms actor meta component default owner term epoch
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if the component is not
-- rolling back at this epoch, or a live participant has not stopped.
local desired = read_desired()
local refusal = not_at(desired, 'rolling_back') or not_all(desired, 'stopped')
if refusal then return refusal end
desired.phase = 'steady'
desired.strategy = desired.former
return {emit('pattern.switch.rolled_back', component, enter_phase(desired, 1)), desired.epoch}
