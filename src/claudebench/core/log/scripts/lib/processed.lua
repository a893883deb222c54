-- processed: marks an event as processed by a consumer group, atomically with its effect.
-- uses  refuse position
-- KEYS  component group retries retrying

-- Returns whether an epoch belongs to a strategy that was replaced. While a strategy is draining, its leases are still
-- valid. An empty epoch is always valid.
local function is_outdated(component, epoch)
  if not epoch or epoch == '' then return false end
  local current = redis.call('HMGET', k_component(component), 'epoch', 'phase')
  local oldest_valid = tonumber(current[1] or 0)
  local phase = current[2]
  if phase == 'draining' or phase == 'rolling_back' then oldest_valid = oldest_valid - 1 end
  return tonumber(epoch) < oldest_valid
end

-- A script that processes an event calls not_holding and is_processed before it writes anything, and mark_processed
-- together with its effect. So the effect happens once, even if the event is delivered again.

-- Returns an error unless `holder` still holds the partition with this fence.
local function not_holding(group, partition, holder, fence)
  local lease = redis.call('HMGET', k_group(group, partition), 'holder', 'fence', 'epoch')
  local current_holder = lease[1]
  local current_fence = lease[2]
  local lease_epoch = lease[3]
  if is_outdated('events', lease_epoch) then
    return refuse(STALE, 'the delivery strategy was changed; this lease is no longer valid')
  end
  if current_holder == holder and tonumber(current_fence) == tonumber(fence) then return nil end
  return refuse(STALE, 'another consumer has taken over the partition', 'current', tonumber(current_fence or 0))
end

-- Returns whether a group has processed an event. A retried dead letter has the position `id!seq`, and is processed
-- once it has left the retry queue.
local function is_processed(group, partition, position)
  if string.find(position, '!', 1, true) then return not redis.call('ZSCORE', k_retries(group, partition), position) end
  return not is_before(redis.call('HGET', k_group(group, partition), 'pos') or '', position)
end

-- Moves the cursor forward to an event, or removes a retried dead letter (`id!seq`) from the retry queue.
local function mark_processed(group, partition, position)
  if is_processed(group, partition, position) then return end
  if string.find(position, '!', 1, true) then
    redis.call('ZREM', k_retries(group, partition), position)
    redis.call('HDEL', k_retrying(group), position)
  else
    redis.call('HSET', k_group(group, partition), 'pos', position)
  end
end
