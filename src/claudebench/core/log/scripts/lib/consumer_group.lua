-- consumer_group: consumer groups: their begin and end, and the gaps in what they have read.
-- uses  refuse event
-- KEYS  ev evmeta groups group holders suspended gaps letters letterage lettermeta retrying retries

-- Creates and deletes consumer groups.
-- Defines no_group(group, partitions) -> error or nil; begin_group(group, partitions, start), where `start` is a
-- position, '' for the oldest event, or '$' for the next one; end_group(group) -> 1 if the group existed.
local GROUPS_MAX = 32
local function no_group(group, partitions)
  local existing = redis.call('HGET', k_groups, group)
  if existing and existing ~= partitions then
    return refuse(CONFLICT, 'the consumer group exists with another number of partitions',
      'partitions', tonumber(existing))
  end
  if not existing and redis.call('HLEN', k_groups) >= GROUPS_MAX then
    return refuse(LIMIT, 'the workspace has too many consumer groups', 'reason', 'groups', 'limit', GROUPS_MAX)
  end
end

local function begin_group(group, partitions, start)
  local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
  if start == '' then start = redis.call('HGET', k_evmeta, 'trimmed') or '0-0' end
  if start == '$' then start = newest and newest[1] or '0-0' end
  redis.call('HSET', k_groups, group, partitions)
  for partition = 0, partitions - 1 do
    redis.call('HSET', k_group(group, partition), 'pos', start, 'holder', '', 'fence', 0, 'untilMs', 0)
  end
end

local function end_group(group)
  for partition = 0, math.max(1, redis.call('HGET', k_groups, group) or 0) - 1 do
    redis.call('UNLINK', k_group(group, partition), k_retries(group, partition))
    redis.call('HDEL', k_gaps, group .. ':' .. partition)
  end
  redis.call('UNLINK', k_holders(group), k_suspended(group), k_letters(group), k_letterage(group), k_lettermeta(group),
    k_retrying(group))
  return redis.call('HDEL', k_groups, group)
end

-- Records events that were trimmed before a consumer group had read them, until the gap is resolved.
-- Defines record_gap(group, partition, from, to). It emits an event for a new gap, and extends an existing one.
local function record_gap(group, partition, from, to)
  local field = group .. ':' .. partition
  local existing = redis.call('HGET', k_gaps, field)
  if existing then from = string.match(existing, '^%S+') end
  redis.call('HSET', k_gaps, field, from .. ' ' .. to)
  if not existing then
    emit('cursor.gap', group, cjson.encode({group = group, partition = tonumber(partition), from = from, to = to}))
  end
end
