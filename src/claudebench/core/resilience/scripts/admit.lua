-- admit: checks the rate limits and the circuit of one call.
--
-- uses  clock limit
-- KEYS  circuits circuitmeta
-- ARGV  given_ms demand
-- Returns nothing if the call is admitted, else an error with `refused`, the name of the used-up limit or of the open
-- circuit.
--
-- `demand` is {{{limit, interval_ms, burst}, ...}, circuit, {circuits on which it depends}} (MessagePack). The circuit
-- is '' for a call that was admitted as a probe. This does not use the part `circuit`, which writes even if a circuit
-- is only read.
local RATE_LIMITED, UNAVAILABLE, PROBING_RETRY_MS = -32000, -32001, 1000
local quotas, circuit, names = unpack(cmsgpack.unpack(demand))
names[#names + 1] = circuit
for _, name in ipairs(names) do
  local stored = redis.call('HGET', k_circuits, name)
  local c = stored and cmsgpack.unpack(stored)
  if c and c.state ~= 'closed' then
    local clock = redis.call('HMGET', k_circuitmeta, 'seenMs', 'backMs')
    local wait_ms = c.state == 'open' and c.until_ms - math.max(now_ms, clock[1] or 0) - (clock[2] or 0) or 0
    if wait_ms <= 0 and name == circuit then wait_ms = PROBING_RETRY_MS end
    if wait_ms > 0 then return {UNAVAILABLE, '', 'refused', name, 'retryAfterMs', wait_ms} end
  end
end

-- While the memory of the store is full, a call cannot be counted, but a query must still work.
local is_counted, wait_ms, name = pcall(take_one_of_each, quotas)
return is_counted and wait_ms and {RATE_LIMITED, '', 'refused', name, 'retryAfterMs', math.ceil(wait_ms)} or {}
