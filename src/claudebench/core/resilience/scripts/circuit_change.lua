-- circuit_change: opens a circuit for `open_ms`, or closes it, for an operator.
--
-- flags  allow-oom
-- uses  circuit
-- ARGV  given_ms actor meta name state open_ms
-- Returns {position}. A call that changes nothing returns the position of the newest event.
local circuit = read_circuit(name)
if state == 'open' then return {open(circuit, open_ms, 'operator')} end
if circuit.state == 'closed' and circuit.failures == 0 then return {last_position()} end
circuit.openings = 0
circuit.stable_ms = 0
return {close(circuit, 'operator')}
