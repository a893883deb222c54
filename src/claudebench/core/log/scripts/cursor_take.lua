-- cursor_take: renews the partitions of a holder and takes free ones up to its fair share.
-- Assessment: PARTITION_EVENT
--
-- flags  allow-oom
-- uses  clock refuse processed event
-- KEYS  ev groups group holders suspended role
-- ARGV  given_ms actor meta group holder lease_ms epoch live whole renews_all ...
-- Returns {share, partition, position, fence, ...} of all held partitions; fails with NOT_FOUND for an unknown group,
-- with STALE for an outdated epoch. Partitions that were taken under an outdated epoch are free. A holder keeps
-- partitions beyond its share until it releases them, because only it knows when no event is running. If the clock was
-- set back, leases are shortened. After a `live` holder that did not release a partition, the next one starts at the
-- end of the log. `whole` takes all partitions or none, as the notifier. `...` are partition and fence of each one that
-- the holder knows. It lost its others, for example by a failed release: they are free, unless `renews_all`.

local SILENT_MS = 900000 -- 15 minutes
local SUSPENDED_MS = 86400000 -- 1 day

-- Returns the time in ms of the first event after a position, or infinity if there is none.
local function waits_since(position)
  local first = redis.call('XRANGE', k_ev, position == '' and '-' or '(' .. position, '+', 'COUNT', 1)[1]
  return first and tonumber(string.match(first[1], '^%d+')) or math.huge
end

-- Frees the holder's partitions, and excludes it from the group for SUSPENDED_MS.
local function suspend(held)
  for _, partition in ipairs(held) do redis.call('HSET', k_group(group, partition), 'holder', '', 'untilMs', 0) end
  redis.call('ZREM', k_holders(group), holder)
  redis.call('ZADD', k_suspended(group), now_ms + SUSPENDED_MS, holder)
  redis.call('PEXPIRE', k_suspended(group), SUSPENDED_MS)
  emit('consumer.suspended', group,
    cjson.encode({group = group, consumer = holder, partitions = held, silentMs = SILENT_MS}))
end

-- Returns whether the holder is suspended, and suspends it if it is stuck although it renews its leases: an event has
-- waited for SILENT_MS, in which the holder has ended no attempt. An attempt takes ten minutes at most. The holder is a
-- process, so a restart ends the suspension. The only consumer of a group is never suspended.
local function is_suspended(partitions)
  local others = redis.call('ZCOUNT', k_holders(group), '(' .. now_ms, '+inf')
  if redis.call('ZSCORE', k_holders(group), holder) then others = others - 1 end
  if others < 1 then return false end
  local until_ms = tonumber(redis.call('ZSCORE', k_suspended(group), holder) or 0)
  if until_ms > now_ms and until_ms <= now_ms + SUSPENDED_MS then return true end
  local held = {}
  local is_silent = false
  for partition = 0, partitions - 1 do
    local current_holder, lease_end_ms, active_ms, position =
      unpack(redis.call('HMGET', k_group(group, partition), 'holder', 'untilMs', 'activeMs', 'pos'))
    if current_holder == holder then
      held[#held + 1] = partition
      local is_quiet = tonumber(lease_end_ms) > now_ms and now_ms - (active_ms or now_ms) >= SILENT_MS
      if is_quiet and not is_silent then is_silent = now_ms - waits_since(position) >= SILENT_MS end
    end
  end
  if is_silent then suspend(held) end
  return is_silent
end

-- Returns whether a process may be the notifier, which reads a consumer group for all others. That is the workspace's
-- leader. If the leader does not serve the group, it can be any process that does.
local function may_notify(group, process)
  local leader, until_ms = unpack(redis.call('HMGET', k_role('leader'), 'owner', 'untilMs'))
  local has_leader = leader and leader ~= '' and tonumber(until_ms) > now_ms
  return not has_leader or leader == process or not redis.call('ZSCORE', k_holders(group), leader)
end

local LEASE_MAX_MS = 60000 -- 1 minute
local known_fences = {}
for at = 11, #ARGV, 2 do known_fences[ARGV[at]] = ARGV[at + 1] end
local partitions = tonumber(redis.call('HGET', k_groups, group) or 0)
if partitions == 0 then return refuse(NOT_FOUND, 'there is no such consumer group', 'group', group) end
if is_outdated('events', epoch) then
  return refuse(STALE, 'the delivery strategy was changed; this epoch is no longer valid')
end
if whole ~= '1' and live ~= '1' and is_suspended(partitions) then return {0} end
local until_ms = now_ms + lease_ms
local longest_ms = now_ms + LEASE_MAX_MS
redis.call('ZREMRANGEBYSCORE', k_holders(group), '-inf', now_ms)
redis.call('ZREMRANGEBYSCORE', k_holders(group), '(' .. longest_ms, '+inf')
redis.call('ZADD', k_holders(group), until_ms, holder)

local share = math.ceil(partitions / redis.call('ZCARD', k_holders(group)))
local mine = {}
local free = {}
for partition = 0, partitions - 1 do
  local position, current_holder, fence, lease_end_ms, lease_epoch, was_live, active_ms = unpack(
    redis.call('HMGET', k_group(group, partition), 'pos', 'holder', 'fence', 'untilMs', 'epoch', 'live', 'activeMs'))
  local cursor = {partition = partition, position = position, fence = tonumber(fence), was_live = was_live == '1',
    active_ms = active_ms or now_ms}
  local is_old = is_outdated('events', lease_epoch)
  local is_expired = tonumber(lease_end_ms) <= now_ms
  if current_holder == holder and renews_all ~= '1' and known_fences[tostring(partition)] ~= fence then
    redis.call('HSET', k_group(group, partition), 'holder', '', 'untilMs', 0)
    current_holder = ''
  end
  if is_expired then cursor.active_ms = now_ms end
  if current_holder == holder and not is_old then
    mine[#mine + 1] = cursor
  elseif current_holder == '' or is_old or is_expired then
    free[#free + 1] = cursor
  elseif tonumber(lease_end_ms) > longest_ms then
    redis.call('HSET', k_group(group, partition), 'untilMs', longest_ms)
  end
end
if whole == '1' then
  share = may_notify(group, holder) and partitions or 0
  if #mine + #free < partitions then return {share} end
end
for _, cursor in ipairs(free) do
  if #mine >= share then break end
  cursor.fence = cursor.fence + 1
  cursor.active_ms = now_ms
  if cursor.was_live then
    local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
    if newest then cursor.position = newest[1] end
    redis.call('HSET', k_group(group, cursor.partition), 'pos', cursor.position)
  end
  mine[#mine + 1] = cursor
end
local reply = {share}
for _, cursor in ipairs(mine) do
  redis.call('HSET', k_group(group, cursor.partition), 'holder', holder, 'fence', cursor.fence, 'untilMs', until_ms,
    'epoch', epoch, 'live', live, 'activeMs', cursor.active_ms)
  reply[#reply + 1] = cursor.partition
  reply[#reply + 1] = cursor.position
  reply[#reply + 1] = cursor.fence
end
return reply
