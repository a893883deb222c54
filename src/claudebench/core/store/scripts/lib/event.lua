-- event: appends an event to the log, atomically with the change that caused it.
-- uses  clock
-- KEYS  ev evmeta meta component live
--
-- Needs the arguments `actor` and `meta`.

-- Appends an event and returns its position. `...` are further fields of the envelope. With the distributed strategy
-- the event is also published, with pcall, since the user of the store may not have permission to publish. Above
-- EVENTS_MAX the oldest events are trimmed. To save time, the length is only checked if the position ends in 0.
local function emit(type, subject, payload, ...)
  local EVENTS_MAX = 2000000
  local CUT_SHARE = 2000 -- a log that is too long is cut to 1/CUT_SHARE below its limit
  local GROUP_EVENTS_MAX = 100000 -- more than a group of calls appends
  local ZERO = 48 -- the byte of `0`
  local LARGE_BYTES = 4096 -- evmeta counts the bytes of larger payloads, so that trim.lua can limit them

  local position = redis.call('XADD', k_ev, '*', 'type', type, 'subject', subject,
    'actor', actor, 'at', now_ms, 'payload', payload, 'meta', meta, ...)
  if #payload > LARGE_BYTES then redis.call('HINCRBY', k_evmeta, 'largeBytes', #payload) end
  shared.event_strategy = shared.event_strategy or redis.call('HGET', k_component('events'), 'strategy') or ''
  if shared.event_strategy == 'distributed' then
    redis.pcall('PUBLISH', k_live, cmsgpack.pack({position, 'type', type, 'subject', subject, 'actor', actor,
      'at', string.format('%d', now_ms), 'payload', payload, 'meta', meta, ...}))
  end
  if shared.is_log_short or string.byte(position, -1) ~= ZERO then return position end
  local test_max = redis.call('HGET', k_evmeta, 'max')
  local length = redis.call('XLEN', k_ev)
  local is_test = test_max and redis.call('HEXISTS', k_meta, 'test') == 1
  local max_length = is_test and tonumber(test_max) or EVENTS_MAX
  shared.is_log_short = length + GROUP_EVENTS_MAX < max_length
  if length > max_length then
    local new_length = max_length - math.floor(max_length / CUT_SHARE)
    -- Trim in two steps, to record the position of the last removed event.
    redis.call('XTRIM', k_ev, 'MAXLEN', new_length + 1)
    redis.call('HSET', k_evmeta, 'trimmed', redis.call('XRANGE', k_ev, '-', '+', 'COUNT', 1)[1][1])
    redis.call('XTRIM', k_ev, 'MAXLEN', new_length)
  end
  return position
end

-- Returns the newest event's position, or ''. A call that changed nothing replies with it.
local function last_position()
  local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
  return newest and newest[1] or ''
end

-- Returns a function that tests whether an event type matches. ARGV[first] to ARGV[last] are types, or prefixes that
-- end in `*`; without any, all types match.
local function type_filter(first, last)
  local exact = {}
  local prefixes = {}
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
