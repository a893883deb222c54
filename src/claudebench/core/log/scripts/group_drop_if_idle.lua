-- group_drop_if_idle: deletes a consumer group that no process serves, with its cursors, dead letters and retries.
--
-- flags  allow-oom
-- uses  presence sweep refuse event consumer_group
-- KEYS  groups group holders letters retrying
-- ARGV  given_ms actor meta group
-- Returns {position, partitions, dead letters, waiting retries}; fails with NOT_FOUND for an unknown group, with
-- CONFLICT if a process serves it. A lease longer than LEASE_MAX_MS is ignored: it was written before the clock was set
-- back.
local LEASE_MAX_MS = 60000 -- 1 minute
local partitions = tonumber(redis.call('HGET', k_groups, group))
if not partitions then return refuse(NOT_FOUND, 'there is no such consumer group', 'group', group) end
local longest_ms = now_ms + LEASE_MAX_MS
local holder = redis.call('ZRANGEBYSCORE', k_holders(group), '(' .. now_ms, longest_ms, 'LIMIT', 0, 1)[1]
for partition = 0, partitions - 1 do
  local lease = redis.call('HMGET', k_group(group, partition), 'holder', 'untilMs')
  local current_holder = lease[1]
  local until_ms = tonumber(lease[2])
  if current_holder ~= '' and until_ms > now_ms and until_ms <= longest_ms then holder = current_holder end
end
if holder then return refuse(CONFLICT, 'the group is served by ' .. holder, 'group', group, 'holder', holder) end

local dead = redis.call('HLEN', k_letters(group))
local retrying = redis.call('HLEN', k_retrying(group))
end_group(group)
local payload = cjson.encode({group = group, partitions = partitions, deadLetters = dead, retrying = retrying})
return {emit('event.group_dropped', group, payload), partitions, dead, retrying}
