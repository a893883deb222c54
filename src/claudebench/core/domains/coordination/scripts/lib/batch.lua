-- batch: the memory that batches use, and their end.
-- uses  clock expiry overdue
-- KEYS  batch batches batchitems batchclaims batchfailures batchwork meta
--
-- Defines add_bytes(id, bytes); delete_expired_batches(), which deletes up to two; and end_batch(id, state).
local BATCH_KEPT_MS = 86400000
-- To subtract, pass `0 - x`: `-x` can be -0, which HINCRBY of Redis 7.0 rejects.
local function add_bytes(id, bytes)
  redis.call('HINCRBY', k_batch(id), 'bytes', bytes)
  redis.call('HINCRBY', k_meta, 'batchBytes', bytes)
end

local function delete_expired_batches()
  local expired = redis.call('ZRANGEBYSCORE', k_batches, '-inf', now_ms, 'LIMIT', 0, 2)
  if not expired[1] or not may_expire() then return end
  for _, id in ipairs(expired) do
    add_bytes(id, 0 - (redis.call('HGET', k_batch(id), 'bytes') or 0))
    redis.call('UNLINK', k_batch(id), k_batchitems(id), k_batchfailures(id))
    redis.call('ZREM', k_batches, id)
  end
end

local function end_batch(id, state)
  add_bytes(id, 0 - (redis.call('HGET', k_batch(id), 'itemBytes') or 0))
  redis.call('HSET', k_batch(id), 'state', state, 'endedMs', now_ms, 'itemBytes', 0)
  redis.call('UNLINK', k_batchitems(id), k_batchclaims(id))
  redis.call('ZREM', k_batchwork, id)
  redis.call('ZADD', k_batches, now_ms + BATCH_KEPT_MS, id)
end
