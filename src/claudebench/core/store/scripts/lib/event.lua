-- event: appends an event to the log, atomically with the change that caused it.
-- uses  clock
-- KEYS  ev evmeta meta component live
--
-- Needs the arguments `actor` and `meta`. Defines emit(type, subject, payload, ...) -> position, where `...` are
-- further fields of the envelope, and last_position() for replies to calls that changed nothing. Above EVENTS_MAX the
-- oldest events are trimmed, and evmeta has the id of the last one. To save time, the length is only checked if the
-- sequence number of the event ends in 0. evmeta also counts the bytes of payloads above LARGE_BYTES, so that trim.lua
-- can limit them. With the distributed strategy the event is also published, as {position, name, value, ...}
-- (MessagePack). This uses pcall, since the user of the store may not have permission to publish.
local EVENTS_MAX, CUT_SHARE, ZERO, LARGE_BYTES = 2000000, 2000, 48, 4096
local function emit(type, subject, payload, ...)
  local position = redis.call('XADD', k_ev, '*', 'type', type, 'subject', subject,
    'actor', actor, 'at', now_ms, 'payload', payload, 'meta', meta, ...)
  if #payload > LARGE_BYTES then redis.call('HINCRBY', k_evmeta, 'largeBytes', #payload) end
  if redis.call('HGET', k_component('events'), 'strategy') == 'distributed' then
    redis.pcall('PUBLISH', k_live, cmsgpack.pack({position, 'type', type, 'subject', subject, 'actor', actor,
      'at', string.format('%d', now_ms), 'payload', payload, 'meta', meta, ...}))
  end
  if string.byte(position, -1) ~= ZERO then return position end
  local max_length, length = redis.call('HGET', k_evmeta, 'max'), redis.call('XLEN', k_ev)
  max_length = max_length and redis.call('HEXISTS', k_meta, 'test') == 1 and tonumber(max_length) or EVENTS_MAX
  if length > max_length then
    local kept = max_length - math.floor(max_length / CUT_SHARE)
    redis.call('XTRIM', k_ev, 'MAXLEN', kept + 1)
    redis.call('HSET', k_evmeta, 'trimmed', redis.call('XRANGE', k_ev, '-', '+', 'COUNT', 1)[1][1])
    redis.call('XTRIM', k_ev, 'MAXLEN', kept)
  end
  return position
end
local function last_position()
  local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
  return newest and newest[1] or ''
end

-- Selects events by their type.
-- Defines type_filter(first, last) -> function(type) -> boolean. ARGV[first] to ARGV[last] are types, or prefixes that
-- end in `*`; without any, all types match.
local function type_filter(first, last)
  local exact, prefixes = {}, {}
  for at = first, last do
    if string.sub(ARGV[at], -1) == '*' then prefixes[#prefixes + 1] = string.sub(ARGV[at], 1, -2)
    else exact[ARGV[at]] = true end
  end
  return function(type)
    if last < first or exact[type] then return true end
    for _, prefix in ipairs(prefixes) do
      if string.sub(type, 1, #prefix) == prefix then return true end
    end
    return false
  end
end
