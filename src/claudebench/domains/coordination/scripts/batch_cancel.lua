-- batch_cancel: ends a batch. Items that are being processed may still have an effect.
--
-- flags  allow-oom
-- uses  presence refuse persons batch event
-- KEYS  batch
-- ARGV  given_ms actor meta id role
-- Returns the position of the event.
local old = redis.call('HMGET', k_batch(id), 'state', 'role', 'done', 'member')
if not old[1] then return refuse(NOT_FOUND, 'there is no such batch', 'batchId', id) end
local refusal = refuse_other(old[4] or '', 'the batch')
if refusal then return refusal end
if old[2] == 'operator' and role ~= old[2] then
  return refuse(UNAUTHORIZED, 'only the operator can cancel a batch of the operator')
end
if old[1] == 'completed' or old[1] == 'cancelled' then
  return refuse(CONFLICT, 'the batch is ' .. old[1], 'state', old[1])
end
end_batch(id, 'cancelled')
return emit('batch.cancelled', id, cjson.encode({batchId = id, itemsProcessed = tonumber(old[3] or 0)}))
