-- circuit_admit: admits or refuses a call whose circuit may not be closed, or depends on one that may not be closed.
--
-- flags  allow-oom
-- uses  circuit
-- ARGV  given_ms actor meta name probes probe_ms ...
-- Returns {number of the last change, probe or 0, ms until a refused call can be repeated or 0, name of the circuit
-- that refused it}. `...` are the circuits on which it depends. An open circuit whose time is over becomes half-open.
-- Then at most `probes` calls are admitted. One that does not end within `probe_ms` no longer counts.
local RETRY_MS = 1000
for index = 7, #ARGV do
  local wait_ms = left_ms(read_circuit(ARGV[index]))
  if wait_ms > 0 then return {last_change(), 0, wait_ms, ARGV[index]} end
end
local circuit = read_circuit(name)
if circuit.state == 'closed' then return {last_change(), 0, 0, ''} end
if left_ms(circuit) > 0 then return {last_change(), 0, left_ms(circuit), name} end
if circuit.state == 'open' then
  enter(circuit, 'half_open')
  emit('circuit.half_opened', name, cjson.encode({name = name}))
end
local running = 0
local retry_at_ms = time_ms + RETRY_MS
for number, until_ms in pairs(circuit.probes) do
  if until_ms <= time_ms then
    circuit.probes[number] = nil
  else
    running = running + 1
    retry_at_ms = math.min(retry_at_ms, until_ms)
  end
end
if circuit.successes + running >= tonumber(probes) then return {last_change(), 0, retry_at_ms - time_ms, name} end
circuit.granted = circuit.granted + 1
circuit.probes[circuit.granted] = time_ms + probe_ms
store_circuit(circuit)
return {last_change(), circuit.granted, 0, ''}
