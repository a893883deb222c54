-- trim: removes a batch of events that are too old or too many and that every consumer group has handled.
--
-- flags  allow-oom
-- uses  clock consumer_group position expiry
-- KEYS  ev evmeta groups group gaps
-- ARGV  given_ms actor meta retain_ms events_max
-- Returns {removed events, gaps}. It records a gap for each cursor that the size limit of the log has overtaken.
-- A log with more than LARGE_MAX bytes in payloads above LARGE_BYTES has too many events, however few they are.
local STEP = 200
local CHUNK = 20
local BYTES_MAX = 1048576
local LARGE_BYTES = 4096
local LARGE_MAX = 268435456
local groups = redis.call('HGETALL', k_groups)
local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
local lowest
for at = 1, #groups, 2 do
  local group = groups[at]
  local partitions = tonumber(groups[at + 1])
  for partition = 0, math.max(1, partitions) - 1 do
    local position = redis.call('HGET', k_group(group, partition), 'pos') or ''
    if partitions > 0 and is_before(position, trimmed) then record_gap(group, partition, position, trimmed) end
    if not lowest or is_before(position, lowest) then lowest = position end
  end
end

local length = redis.call('XLEN', k_ev)
local excess = length - events_max
local cutoff_ms = 0
if length > 0 and may_expire() then cutoff_ms = now_ms - retain_ms end
local removed = 0
local bytes = 0
local large_bytes = tonumber(redis.call('HGET', k_evmeta, 'largeBytes') or 0)
local last

-- Returns whether an event is too old or the log too large, and every consumer group has handled the event.
local function may_remove(id)
  local is_due = removed < excess or large_bytes > LARGE_MAX or tonumber(string.match(id, '^%d+')) < cutoff_ms
  return is_due and not (lowest and is_before(lowest, id))
end
while removed < STEP and bytes < BYTES_MAX do
  local chunk = redis.call('XRANGE', k_ev, last and '(' .. last or '-', '+', 'COUNT', CHUNK)
  local removed_before = removed
  for _, entry in ipairs(chunk) do
    if not may_remove(entry[1]) then break end
    removed = removed + 1
    last = entry[1]
    for at, text in ipairs(entry[2]) do
      bytes = bytes + #text
      if #text > LARGE_BYTES and entry[2][at - 1] == 'payload' then large_bytes = large_bytes - #text end
    end
  end
  if removed - removed_before < CHUNK then break end
end
if last then
  redis.call('XTRIM', k_ev, 'MAXLEN', length - removed)
  redis.call('HSET', k_evmeta, 'trimmed', last, 'largeBytes', removed < length and math.max(large_bytes, 0) or 0)
end
return {removed, redis.call('HLEN', k_gaps)}
