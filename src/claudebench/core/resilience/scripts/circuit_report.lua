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
local LONGEST_OPEN, STABLE_MS = 10, 60000
local c = read_circuit(name)
if tonumber(generation) < c.since or c.state == 'open' then return last_change() end
local is_probe = c.state == 'half_open'
if is_probe then
  local until_ms = c.probes[tonumber(probe)] or 0
  c.probes[tonumber(probe)] = nil
  if until_ms <= time_ms then return last_change() end
end
if result == 'failure' then
  c.failures = c.failures + 1
  if is_probe or c.failures >= tonumber(failures) then
    if not is_probe and time_ms >= (c.stable_ms or 0) then c.openings = 0 end
    local reason = is_probe and 'probe' or c.openings > 0 and 'flapping' or 'failures'
    c.openings = c.openings + 1
    open(c, open_ms * math.min(2 ^ (c.openings - 1), LONGEST_OPEN), reason)
    return last_change()
  end
  if c.failures == 1 then announce(c) end
elseif result == 'success' and is_probe then
  c.successes = c.successes + 1
  if c.successes >= tonumber(probes) then
    c.stable_ms = time_ms + STABLE_MS
    close(c, 'probes')
    return last_change()
  end
elseif result == 'success' and c.failures > 0 then
  c.failures = 0
  announce(c)
elseif not is_probe then return last_change() end
store_circuit(c)
return last_change()
