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

-- Takes the partitions from a consumer that has stopped, although it renews its leases.
-- Needs the arguments `group` and `holder`. Defines is_suspended(partitions) -> whether the holder gets no partitions
-- now. It is suspended for SUSPENDED_MS if an event of one of its partitions has waited for SILENT_MS, in which it has
-- ended no attempt. An attempt takes ten minutes at most. The holder is a process, so a restart ends this. The only
-- consumer of a group is never suspended.
local SILENT_MS, SUSPENDED_MS = 900000, 86400000
local function waits_since(position)
  local first = redis.call('XRANGE', k_ev, position == '' and '-' or '(' .. position, '+', 'COUNT', 1)[1]
  return first and tonumber(string.match(first[1], '^%d+')) or math.huge
end

local function suspend(silent)
  for _, partition in ipairs(silent) do redis.call('HSET', k_group(group, partition), 'holder', '', 'untilMs', 0) end
  redis.call('ZREM', k_holders(group), holder)
  redis.call('ZADD', k_suspended(group), now_ms + SUSPENDED_MS, holder)
  redis.call('PEXPIRE', k_suspended(group), SUSPENDED_MS)
  emit('consumer.suspended', group,
    cjson.encode({group = group, consumer = holder, partitions = silent, silentMs = SILENT_MS}))
end

local function is_suspended(partitions)
  local others = redis.call('ZCOUNT', k_holders(group), '(' .. now_ms, '+inf')
  if redis.call('ZSCORE', k_holders(group), holder) then others = others - 1 end
  if others < 1 then return false end
  local until_ms = tonumber(redis.call('ZSCORE', k_suspended(group), holder) or 0)
  if until_ms > now_ms and until_ms <= now_ms + SUSPENDED_MS then return true end
  local held, is_silent = {}, false
  for partition = 0, partitions - 1 do
    local kept = redis.call('HMGET', k_group(group, partition), 'holder', 'untilMs', 'activeMs', 'pos')
    if kept[1] == holder then
      held[#held + 1] = partition
      local is_quiet = tonumber(kept[2]) > now_ms and now_ms - (kept[3] or now_ms) >= SILENT_MS
      is_silent = is_silent or is_quiet and now_ms - waits_since(kept[4]) >= SILENT_MS
    end
  end
  if is_silent then suspend(held) end
  return is_silent
end

-- Decides which process reads a consumer group for all others.
-- Defines may_notify(group, process). The leader of the workspace is the notifier. If it does not serve the group, any
-- process that does can be the notifier.
local function may_notify(group, process)
  local leader = redis.call('HMGET', k_role('leader'), 'owner', 'untilMs')
  local is_valid = leader[1] and leader[1] ~= '' and tonumber(leader[2]) > now_ms
  return not is_valid or leader[1] == process or not redis.call('ZSCORE', k_holders(group), leader[1])
end

local LEASE_MAX_MS = 60000
local known = {}
for at = 11, #ARGV, 2 do known[ARGV[at]] = ARGV[at + 1] end
local partitions = tonumber(redis.call('HGET', k_groups, group) or 0)
if partitions == 0 then return refuse(NOT_FOUND, 'there is no such consumer group', 'group', group) end
if is_outdated('events', epoch) then
  return refuse(STALE, 'the delivery strategy was changed; this epoch is no longer valid')
end
if whole ~= '1' and live ~= '1' and is_suspended(partitions) then return {0} end
local until_ms, longest_ms = now_ms + lease_ms, now_ms + LEASE_MAX_MS
redis.call('ZREMRANGEBYSCORE', k_holders(group), '-inf', now_ms)
redis.call('ZREMRANGEBYSCORE', k_holders(group), '(' .. longest_ms, '+inf')
redis.call('ZADD', k_holders(group), until_ms, holder)

local share = math.ceil(partitions / redis.call('ZCARD', k_holders(group)))
local mine, free = {}, {}
for partition = 0, partitions - 1 do
  local kept = redis.call('HMGET', k_group(group, partition), 'pos', 'holder', 'fence', 'untilMs', 'epoch', 'live',
    'activeMs')
  local cursor, is_old =
    {partition, kept[1], tonumber(kept[3]), kept[6] == '1', kept[7] or now_ms}, is_outdated('events', kept[5])
  if kept[2] == holder and renews_all ~= '1' and known[tostring(partition)] ~= kept[3] then
    redis.call('HSET', k_group(group, partition), 'holder', '', 'untilMs', 0)
    kept[2] = ''
  end
  if tonumber(kept[4]) <= now_ms then cursor[5] = now_ms end
  if kept[2] == holder and not is_old then mine[#mine + 1] = cursor
  elseif kept[2] == '' or is_old or tonumber(kept[4]) <= now_ms then free[#free + 1] = cursor
  elseif tonumber(kept[4]) > longest_ms then redis.call('HSET', k_group(group, partition), 'untilMs', longest_ms) end
end
if whole == '1' then
  share = may_notify(group, holder) and partitions or 0
  if #mine + #free < partitions then return {share} end
end
for _, cursor in ipairs(free) do
  if #mine >= share then break end
  cursor[3], cursor[5] = cursor[3] + 1, now_ms
  if cursor[4] then
    local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
    cursor[2] = newest and newest[1] or cursor[2]
    redis.call('HSET', k_group(group, cursor[1]), 'pos', cursor[2])
  end
  mine[#mine + 1] = cursor
end
local reply = {share}
for _, cursor in ipairs(mine) do
  redis.call('HSET', k_group(group, cursor[1]), 'holder', holder, 'fence', cursor[3], 'untilMs', until_ms,
    'epoch', epoch, 'live', live, 'activeMs', cursor[5])
  for at = 1, 3 do reply[#reply + 1] = cursor[at] end
end
return reply
