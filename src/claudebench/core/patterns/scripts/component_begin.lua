-- component_begin: starts a switchover to another strategy. The participants drain and stop the current one.
--
-- uses  presence sweep component event
-- ARGV  given_ms actor meta component default owner term epoch target
-- Returns {position, epoch}; fails with STALE for a former coordinator, with CONFLICT if the component is not steady,
-- or the target is already in force.
local desired = read_desired()
local refusal = not_at(desired, 'steady')
if refusal then return refusal end
if target == desired.strategy then return refuse(CONFLICT, target .. ' is in force already', 'reason', 'in force') end
desired.phase = 'draining'
desired.target = target
desired.former = desired.strategy
desired.reason = ''
return {emit('pattern.switch.started', component, enter_phase(desired, 1)), desired.epoch}
