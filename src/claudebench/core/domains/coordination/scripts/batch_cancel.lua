-- batch_cancel: ends a batch. Items that are being processed may still have an effect.
--
-- flags  allow-oom
-- uses  presence refuse persons batch event
-- KEYS  batch
-- ARGV  given_ms actor meta id role
-- Returns the position of the event.
local state, creator_role, done, member = unpack(redis.call('HMGET', k_batch(id), 'state', 'role', 'done', 'member'))
if not state then return refuse(NOT_FOUND, 'there is no such batch', 'batchId', id, 'about', 'batch') end
local refusal = refuse_other(member or '', 'the batch')
if refusal then return refusal end
if creator_role == 'operator' and role ~= 'operator' then
  return refuse(UNAUTHORIZED, 'only the operator can cancel a batch of the operator')
end
if state == 'completed' or state == 'cancelled' then
  return refuse(CONFLICT, 'the batch is ' .. state, 'state', state)
end
end_batch(id, 'cancelled')
return emit('batch.cancelled', id, cjson.encode({batchId = id, itemsProcessed = tonumber(done or 0)}))
