-- circuit: reads and changes the circuits of a workspace.
-- uses  clock event
-- KEYS  circuits circuitmeta circuitage circuitchanges

-- Reads the circuits of a workspace.
-- Defines time_ms, a clock that never goes back; read_circuit(name) -> circuit; left_ms(c), the time for which it stays
-- open; and last_change(), the number of the last change of any circuit.
--
-- time_ms is the clock of the store plus `backMs`, by which that clock was set back in all. `seenMs` is its last
-- reading.
local time_ms
do
  local kept = redis.call('HMGET', k_circuitmeta, 'seenMs', 'backMs')
  local set_back_ms, back_ms = math.max(0, (kept[1] or 0) - now_ms), kept[2] or 0
  if set_back_ms > 0 then back_ms = redis.call('HINCRBY', k_circuitmeta, 'backMs', set_back_ms) end
  if kept[1] then redis.call('HSET', k_circuitmeta, 'seenMs', now_ms) end
  time_ms = now_ms + back_ms
end

local function last_change() return tonumber(redis.call('HGET', k_circuitmeta, 'changes') or 0) end
local function left_ms(c) return c.state == 'open' and math.max(0, c.until_ms - time_ms) or 0 end
local function read_circuit(name)
  local stored = redis.call('HGET', k_circuits, name)
  return stored and cmsgpack.unpack(stored) or {name = name, state = 'closed', since = 0, failures = 0, openings = 0,
    until_ms = 0, successes = 0, granted = 0, probes = {}}
end

-- Changes circuits.
-- Defines store_circuit(c); announce(c), which publishes a change with the next number; enter(c, state), which changes
-- the state; and open(c, ms, reason) and close(c, reason) -> position of the event.
--
-- Above CIRCUITS_MAX circuits, the oldest one is deleted. Their age counts from when they closed, or CIRCUIT_KEPT_MS
-- after their open time.
local CIRCUITS_MAX, CIRCUIT_KEPT_MS = 1000, 3600000
local function announce(c)
  local number = redis.call('HINCRBY', k_circuitmeta, 'changes', 1)
  redis.call('HSETNX', k_circuitmeta, 'seenMs', now_ms)
  redis.pcall('PUBLISH', k_circuitchanges, cmsgpack.pack({number, c.name, c.state, c.failures, left_ms(c)}))
  return number
end

local function emit_closed(c, reason)
  return emit('circuit.closed', c.name, cjson.encode({name = c.name, reason = reason}))
end

local function store_circuit(c)
  redis.call('HSET', k_circuits, c.name, cmsgpack.pack(c))
  redis.call('ZADD', k_circuitage, c.state == 'closed' and time_ms or c.until_ms + CIRCUIT_KEPT_MS, c.name)
  if redis.call('ZCARD', k_circuitage) <= CIRCUITS_MAX then return end
  local unused = read_circuit(redis.call('ZPOPMIN', k_circuitage)[1])
  redis.call('HDEL', k_circuits, unused.name)
  if unused.state ~= 'closed' then emit_closed(unused, 'unused') end
  if unused.state ~= 'closed' or unused.failures > 0 then
    unused.state, unused.failures = 'closed', 0
    announce(unused)
  end
end

local function enter(c, state)
  c.state, c.failures, c.successes, c.granted, c.probes = state, 0, 0, 0, {}
  c.since = announce(c)
  store_circuit(c)
end

local function open(c, ms, reason)
  c.until_ms, c.reason = time_ms + math.floor(ms), reason
  enter(c, 'open')
  return emit('circuit.opened', c.name,
    cjson.encode({name = c.name, reason = reason, openMs = math.floor(ms), untilMs = now_ms + math.floor(ms)}))
end

local function close(c, reason)
  enter(c, 'closed')
  return emit_closed(c, reason)
end
