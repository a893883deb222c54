-- admit: checks the rate limits and the circuit of one call.
--
-- uses  clock limit
-- KEYS  circuits circuitmeta
-- ARGV  given_ms demand
-- Returns {number of the last change of any circuit, failures of this circuit} if the call is admitted, else an error
-- with `refused`, the name of the used-up limit or of the open circuit.
--
-- `demand` is {{{limit, interval_ms, burst}, ...}, circuit, {circuits on which it depends}} (MessagePack). The circuit
-- is '' for a call that was admitted as a probe. This does not use the part `circuit`, which writes even if a circuit
-- is only read.
local RATE_LIMITED = -32000
local UNAVAILABLE = -32001
local PROBING_RETRY_MS = 1000
local quotas, circuit, names = unpack(cmsgpack.unpack(demand))
local failures = 0
names[#names + 1] = circuit
for _, name in ipairs(names) do
  local stored = redis.call('HGET', k_circuits, name)
  local status = stored and cmsgpack.unpack(stored)
  if status and name == circuit then failures = status.failures end
  if status and status.state ~= 'closed' then
    local seen_ms, back_ms = unpack(redis.call('HMGET', k_circuitmeta, 'seenMs', 'backMs'))
    local time_ms = math.max(now_ms, seen_ms or 0) + (back_ms or 0) -- as in the part `circuit`
    local wait_ms = status.state == 'open' and status.until_ms - time_ms or 0
    if wait_ms <= 0 and name == circuit then wait_ms = PROBING_RETRY_MS end
    if wait_ms > 0 then return {UNAVAILABLE, '', 'refused', name, 'retryAfterMs', wait_ms} end
  end
end

-- While the memory of the store is full, a call cannot be counted, but a query must still work.
local is_counted, wait_ms, name = pcall(take_one_of_each, quotas)
if is_counted and wait_ms then return {RATE_LIMITED, '', 'refused', name, 'retryAfterMs', math.ceil(wait_ms)} end
return {tonumber(redis.call('HGET', k_circuitmeta, 'changes') or 0), failures}
