-- processed: marks an event as processed by a consumer group, atomically with its effect.
-- uses  refuse position
-- KEYS  component group retries retrying

-- Detects leases of a strategy that was replaced.
-- Defines is_outdated(component, epoch). While a strategy is draining, its leases are still valid. An empty epoch is
-- always valid.
local function is_outdated(component, epoch)
  if not epoch or epoch == '' then return false end
  local current = redis.call('HMGET', k_component(component), 'epoch', 'phase')
  local ending = (current[2] == 'draining' or current[2] == 'rolling_back') and 1 or 0
  return tonumber(epoch) < tonumber(current[1] or 0) - ending
end

-- Marks an event as processed by a consumer group, atomically with the effect of processing it.
-- Defines not_holding(group, partition, holder, fence) -> error or nil, is_processed(group, partition, position) and
-- mark_processed(group, partition, position). A script that processes an event calls the first two before it writes
-- anything, and the third one together with its effect. So the effect happens once, even if the event is delivered
-- again. The position of a retried dead letter is `id!seq`; it is processed when it is in no retry queue.
local function not_holding(group, partition, holder, fence)
  local kept = redis.call('HMGET', k_group(group, partition), 'holder', 'fence', 'epoch')
  if is_outdated('events', kept[3]) then
    return refuse(STALE, 'the delivery strategy was changed; this lease is no longer valid')
  end
  if kept[1] == holder and tonumber(kept[2]) == tonumber(fence) then return nil end
  return refuse(STALE, 'another consumer has taken over the partition', 'current', tonumber(kept[2] or 0))
end

local function is_processed(group, partition, position)
  if string.find(position, '!', 1, true) then return not redis.call('ZSCORE', k_retries(group, partition), position) end
  return not is_before(redis.call('HGET', k_group(group, partition), 'pos') or '', position)
end

local function mark_processed(group, partition, position)
  if is_processed(group, partition, position) then return end
  if string.find(position, '!', 1, true) then
    redis.call('ZREM', k_retries(group, partition), position)
    redis.call('HDEL', k_retrying(group), position)
  else
    redis.call('HSET', k_group(group, partition), 'pos', position)
  end
end
