-- circuit_report: records how a call ended.
--
-- flags  allow-oom
-- uses  circuit
-- ARGV  given_ms actor meta name generation probe result failures open_ms probes
-- Returns the number of the last change. `result` is 'success', 'failure' or 'ignored'. `generation` is the number of
-- the last change when the call was admitted. If the circuit has changed its state since, or the time of the probe is
-- over, the report is ignored. `failures` consecutive failures or one failed probe open the circuit: for `open_ms` the
-- first time, then for twice as long as before, up to ten times `open_ms`. `probes` successful probes close it. A
-- circuit that opens again within STABLE_MS flaps, so it also stays open for twice as long as before.
local LONGEST_OPEN = 10 -- times `open_ms`
local STABLE_MS = 60000
local circuit = read_circuit(name)
if tonumber(generation) < circuit.since or circuit.state == 'open' then return last_change() end
local is_probe = circuit.state == 'half_open'
if is_probe then
  local until_ms = circuit.probes[tonumber(probe)] or 0
  circuit.probes[tonumber(probe)] = nil
  if until_ms <= time_ms then return last_change() end
end
if result == 'failure' then
  circuit.failures = circuit.failures + 1
  if is_probe or circuit.failures >= tonumber(failures) then
    if not is_probe and time_ms >= (circuit.stable_ms or 0) then circuit.openings = 0 end
    local reason = 'failures'
    if is_probe then
      reason = 'probe'
    elseif circuit.openings > 0 then
      reason = 'flapping'
    end
    circuit.openings = circuit.openings + 1
    open(circuit, open_ms * math.min(2 ^ (circuit.openings - 1), LONGEST_OPEN), reason)
    return last_change()
  end
  if circuit.failures == 1 then announce(circuit) end
elseif result == 'success' and is_probe then
  circuit.successes = circuit.successes + 1
  if circuit.successes >= tonumber(probes) then
    circuit.stable_ms = time_ms + STABLE_MS
    close(circuit, 'probes')
    return last_change()
  end
elseif result == 'success' and circuit.failures > 0 then
  circuit.failures = 0
  announce(circuit)
elseif not is_probe then
  return last_change()
end
store_circuit(circuit)
return last_change()
