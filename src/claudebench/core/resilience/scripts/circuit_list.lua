-- circuit_list: returns all circuits that are not closed or have failures.
--
-- flags  allow-oom
-- uses  circuit
-- KEYS  circuits
-- ARGV  given_ms
-- Returns {number of the last change, name, state, failures, openings, ms until half-open, successful probes, reason,
-- ...}.
local reply = {last_change()}
for _, stored in ipairs(redis.call('HVALS', k_circuits)) do
  local circuit = cmsgpack.unpack(stored)
  if circuit.state ~= 'closed' or circuit.failures > 0 then
    local fields = {circuit.name, circuit.state, circuit.failures, circuit.openings, left_ms(circuit),
      circuit.successes, circuit.reason or ''}
    for _, value in ipairs(fields) do reply[#reply + 1] = value end
  end
end
return reply
