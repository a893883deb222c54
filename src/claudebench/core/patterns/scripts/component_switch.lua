-- component_switch: puts the target strategy in force after every participant has stopped the former one.
--
-- flags  allow-oom
-- uses  component event
-- ARGV  given_ms actor meta component default owner term epoch
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if the component is not draining
-- at this epoch, or a live participant has not stopped.
local desired = read_desired()
local refusal = not_at(desired, 'draining') or not_all(desired, 'stopped')
if refusal then return refusal end
desired.phase = 'verifying'
desired.strategy = desired.target
return {emit('pattern.switch.switched', component, enter_phase(desired, 1)), desired.epoch}
