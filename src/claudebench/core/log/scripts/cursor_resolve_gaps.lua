-- cursor_resolve_gaps: marks the gaps of a consumer group as resolved and moves its cursors past them.
--
-- flags  allow-oom
-- uses  presence sweep refuse event position
-- KEYS  evmeta groups group gaps
-- ARGV  given_ms actor meta group
-- Returns {position, number of gaps}; fails with NOT_FOUND for an unknown group. Without a gap nothing is changed, and
-- the position is the newest one.
local partitions = tonumber(redis.call('HGET', k_groups, group))
if not partitions then return refuse(NOT_FOUND, 'there is no such consumer group', 'group', group) end
local gapped = {}
for partition = 0, math.max(1, partitions) - 1 do
  if redis.call('HDEL', k_gaps, group .. ':' .. partition) == 1 then gapped[#gapped + 1] = partition end
end
if #gapped == 0 then return {last_position(), 0} end
local at = emit('event.gaps_resolved', group, cjson.encode({group = group, gaps = #gapped}))
-- Read after the event is appended, because appending can trim the log.
local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
for _, partition in ipairs(gapped) do
  local position = redis.call('HGET', k_group(group, partition), 'pos') or ''
  if is_before(position, trimmed) then redis.call('HSET', k_group(group, partition), 'pos', trimmed) end
end
return {at, #gapped}
