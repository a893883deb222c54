-- lock: reads and deletes the locks of instances.
-- uses  clock refuse
-- KEYS  locks lockage
--
-- Defines load_lock(name) -> {holder, term, until_ms}, where the holder of a free lock is ''; delete_lock(name), and
-- refuse_lost(lock) -> error. If the clock was set back, a lease is shortened to its original duration.
local function load_lock(name)
  local record = redis.call('HGET', k_locks, name)
  if not record then return {holder = '', term = 0, until_ms = 0} end
  local holder, term, lease_ms = string.match(record, '(%S+) (%d+) (%d+)')
  local until_ms = tonumber(redis.call('ZSCORE', k_lockage, name))
  local longest_ms = now_ms + lease_ms
  if until_ms > longest_ms then redis.call('ZADD', k_lockage, longest_ms, name) end
  return {holder = holder, term = tonumber(term), until_ms = math.min(until_ms, longest_ms)}
end

local function delete_lock(name)
  redis.call('HDEL', k_locks, name)
  redis.call('ZREM', k_lockage, name)
end

local function refuse_lost(lock)
  local what = lock.holder == '' and 'the lock is free' or 'the lock is held by ' .. lock.holder
  return refuse(STALE, what .. ': the lease of this instance has ended, or the lock was released; acquire it again',
    'current', lock.term, 'holder', lock.holder)
end
