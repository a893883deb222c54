-- circuit: reads and changes the circuits of a workspace.
-- uses  clock event
-- KEYS  circuits circuitmeta circuitage circuitchanges

-- Reads the circuits of a workspace.
-- Defines time_ms, a clock that never goes back; read_circuit(name) -> circuit; left_ms(circuit), the time for which it
-- stays open; and last_change(), the number of the last change of any circuit.
--
-- time_ms is the clock of the store plus `backMs`, by which that clock was set back in all. `seenMs` is its last
-- reading.
local time_ms
do
  local seen_ms, back_ms = unpack(redis.call('HMGET', k_circuitmeta, 'seenMs', 'backMs'))
  local set_back_ms = math.max(0, (seen_ms or 0) - now_ms)
  if set_back_ms > 0 then back_ms = redis.call('HINCRBY', k_circuitmeta, 'backMs', set_back_ms) end
  if seen_ms then redis.call('HSET', k_circuitmeta, 'seenMs', now_ms) end
  time_ms = now_ms + (back_ms or 0)
end

local function last_change() return tonumber(redis.call('HGET', k_circuitmeta, 'changes') or 0) end
local function left_ms(circuit) return circuit.state == 'open' and math.max(0, circuit.until_ms - time_ms) or 0 end
local function read_circuit(name)
  local stored = redis.call('HGET', k_circuits, name)
  if stored then return cmsgpack.unpack(stored) end
  return {name = name, state = 'closed', since = 0, failures = 0, openings = 0, until_ms = 0, successes = 0,
    granted = 0, probes = {}}
end

-- Changes circuits.
-- Defines store_circuit(circuit); announce(circuit), which publishes a change with the next number; enter(circuit,
-- state), which changes the state; and open(circuit, ms, reason) and close(circuit, reason) -> position of the event.
--
-- Above CIRCUITS_MAX circuits, the oldest one is deleted. Their age counts from when they closed, or CIRCUIT_KEPT_MS
-- after their open time.
local CIRCUITS_MAX = 1000
local CIRCUIT_KEPT_MS = 3600000
local function announce(circuit)
  local number = redis.call('HINCRBY', k_circuitmeta, 'changes', 1)
  redis.call('HSETNX', k_circuitmeta, 'seenMs', now_ms)
  local change = {number, circuit.name, circuit.state, circuit.failures, left_ms(circuit)}
  redis.pcall('PUBLISH', k_circuitchanges, cmsgpack.pack(change))
  return number
end

local function emit_closed(circuit, reason)
  return emit('circuit.closed', circuit.name, cjson.encode({name = circuit.name, reason = reason}))
end

local function store_circuit(circuit)
  redis.call('HSET', k_circuits, circuit.name, cmsgpack.pack(circuit))
  local unused_since_ms = circuit.state == 'closed' and time_ms or circuit.until_ms + CIRCUIT_KEPT_MS
  redis.call('ZADD', k_circuitage, unused_since_ms, circuit.name)
  if redis.call('ZCARD', k_circuitage) <= CIRCUITS_MAX then return end
  local unused = read_circuit(redis.call('ZPOPMIN', k_circuitage)[1])
  redis.call('HDEL', k_circuits, unused.name)
  if unused.state ~= 'closed' then emit_closed(unused, 'unused') end
  if unused.state ~= 'closed' or unused.failures > 0 then
    unused.state = 'closed'
    unused.failures = 0
    announce(unused)
  end
end

local function enter(circuit, state)
  circuit.state = state
  circuit.failures = 0
  circuit.successes = 0
  circuit.granted = 0
  circuit.probes = {}
  circuit.since = announce(circuit)
  store_circuit(circuit)
end

local function open(circuit, ms, reason)
  circuit.until_ms = time_ms + math.floor(ms)
  circuit.reason = reason
  enter(circuit, 'open')
  return emit('circuit.opened', circuit.name,
    cjson.encode({name = circuit.name, reason = reason, openMs = math.floor(ms), untilMs = now_ms + math.floor(ms)}))
end

local function close(circuit, reason)
  enter(circuit, 'closed')
  return emit_closed(circuit, reason)
end
