-- batch_list: returns the newest batches, running ones first.
--
-- KEYS  batch batches
-- ARGV  limit
-- Returns {{id, state, method, caller, processor, total, done, failed, createdMs, endedMs}, ...}.
local batches = {}
for _, id in ipairs(redis.call('ZREVRANGE', k_batches, 0, limit - 1)) do
  local fields = redis.call('HMGET', k_batch(id), 'state', 'method', 'caller', 'processor', 'total', 'done', 'failed',
    'createdMs', 'endedMs')
  batches[#batches + 1] = {id, unpack(fields)}
end
return batches
