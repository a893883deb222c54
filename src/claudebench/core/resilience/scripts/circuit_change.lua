-- circuit_change: opens a circuit for `open_ms`, or closes it, for an operator.
--
-- flags  allow-oom
-- uses  circuit
-- ARGV  given_ms actor meta name state open_ms
-- Returns {position}. A call that changes nothing returns the position of the newest event.
local c = read_circuit(name)
if state == 'open' then return {open(c, open_ms, 'operator')} end
if c.state == 'closed' and c.failures == 0 then return {last_position()} end
c.openings, c.stable_ms = 0, 0
return {close(c, 'operator')}
