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
local c = read_circuit(name)
if c.state == 'closed' then return {last_change(), 0, 0, ''} end
if left_ms(c) > 0 then return {last_change(), 0, left_ms(c), name} end
if c.state == 'open' then
  enter(c, 'half_open')
  emit('circuit.half_opened', name, cjson.encode({name = name}))
end
local running, first_ms = 0, time_ms + RETRY_MS
for number, until_ms in pairs(c.probes) do
  if until_ms <= time_ms then c.probes[number] = nil
  else running, first_ms = running + 1, math.min(first_ms, until_ms) end
end
if c.successes + running >= tonumber(probes) then return {last_change(), 0, first_ms - time_ms, name} end
c.granted = c.granted + 1
c.probes[c.granted] = time_ms + probe_ms
store_circuit(c)
return {last_change(), c.granted, 0, ''}
