-- trim: removes a batch of events that are too old or too many and that every consumer group has handled.
--
-- flags  allow-oom
-- uses  clock consumer_group position expiry
-- KEYS  ev evmeta groups group gaps
-- ARGV  given_ms actor meta retain_ms events_max
-- Returns {removed events, gaps}. It records a gap for each cursor that the size limit of the log has overtaken.
-- A log with more than LARGE_MAX bytes in payloads above LARGE_BYTES has too many events, however few they are.
local STEP, CHUNK, BYTES_MAX, LARGE_BYTES, LARGE_MAX = 200, 20, 1048576, 4096, 268435456
local groups, trimmed, lowest = redis.call('HGETALL', k_groups), redis.call('HGET', k_evmeta, 'trimmed') or '', nil
for at = 1, #groups, 2 do
  local group, partitions = groups[at], tonumber(groups[at + 1])
  for partition = 0, math.max(1, partitions) - 1 do
    local position = redis.call('HGET', k_group(group, partition), 'pos') or ''
    if partitions > 0 and is_before(position, trimmed) then record_gap(group, partition, position, trimmed) end
    if not lowest or is_before(position, lowest) then lowest = position end
  end
end

local length = redis.call('XLEN', k_ev)
local too_many, over_ms = length - events_max, length > 0 and may_expire() and now_ms - retain_ms or 0
local removed, bytes, large_bytes, last = 0, 0, tonumber(redis.call('HGET', k_evmeta, 'largeBytes') or 0), nil
local function may_go(id)
  local is_due = removed < too_many or large_bytes > LARGE_MAX or tonumber(string.match(id, '^%d+')) < over_ms
  return is_due and not (lowest and is_before(lowest, id))
end
while removed < STEP and bytes < BYTES_MAX do
  local chunk, earlier = redis.call('XRANGE', k_ev, last and '(' .. last or '-', '+', 'COUNT', CHUNK), removed
  for _, entry in ipairs(chunk) do
    if not may_go(entry[1]) then break end
    removed, last = removed + 1, entry[1]
    for at, text in ipairs(entry[2]) do
      bytes = bytes + #text
      if #text > LARGE_BYTES and entry[2][at - 1] == 'payload' then large_bytes = large_bytes - #text end
    end
  end
  if removed - earlier < CHUNK then break end
end
if last then
  redis.call('XTRIM', k_ev, 'MAXLEN', length - removed)
  redis.call('HSET', k_evmeta, 'trimmed', last, 'largeBytes', removed < length and math.max(large_bytes, 0) or 0)
end
return {removed, redis.call('HLEN', k_gaps)}
