-- consumer_group: consumer groups: their begin and end, and the gaps in what they have read.
-- uses  refuse event
-- KEYS  ev evmeta groups group holders suspended gaps letters letterage lettermeta retrying retries

local GROUPS_MAX = 32

-- Returns an error if a consumer group cannot be registered with this number of partitions, else nil.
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

-- Creates a consumer group. `start` is a position, '' for the oldest event, or '$' for the next one.
local function begin_group(group, partitions, start)
  local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
  if start == '' then start = redis.call('HGET', k_evmeta, 'trimmed') or '0-0' end
  if start == '$' then start = newest and newest[1] or '0-0' end
  redis.call('HSET', k_groups, group, partitions)
  for partition = 0, partitions - 1 do
    redis.call('HSET', k_group(group, partition), 'pos', start, 'holder', '', 'fence', 0, 'untilMs', 0)
  end
end

-- Deletes a consumer group with its cursors, dead letters and retries. Returns 1 if it existed, else 0.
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
-- A new gap emits an event; an existing one is extended.
local function record_gap(group, partition, from, to)
  local field = group .. ':' .. partition
  local existing = redis.call('HGET', k_gaps, field)
  if existing then from = string.match(existing, '^%S+') end
  redis.call('HSET', k_gaps, field, from .. ' ' .. to)
  if not existing then
    emit('cursor.gap', group, cjson.encode({group = group, partition = tonumber(partition), from = from, to = to}))
  end
end
