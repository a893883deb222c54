-- batch_add: adds items to a batch, and creates it with the first ones.
--
-- uses  presence refuse persons batch event
-- KEYS  batch batches batchitems batchwork meta
-- ARGV  given_ms actor meta id method caller role total first digest items
-- `items` (MessagePack) are JSON texts. The first one has the number `first` in the batch. Without a `method` they
-- count as processed by `actor`. Returns the position of the last event, or '' without one. Items that were added
-- before are ignored.
local BATCHES_MAX = 10000
local BYTES_MAX = 67108864
local PART_BYTES = 100 -- the memory for the digest of one call's items
local PUSH_MAX = 1000 -- unpack() cannot return an unlimited number of values
local PART = 'part:' .. first -- the field with that digest
delete_expired_batches() -- first, because their memory counts towards the limits
total = tonumber(total)
first = tonumber(first)
items = cmsgpack.unpack(items)
local old = redis.call('HMGET', k_batch(id), 'method', 'role', 'total', 'received', 'state', PART, 'member')
local old_method, old_role, old_total, old_received, state, old_digest, old_member = unpack(old)
local is_new = not old_method
local received = tonumber(old_received or 0)
if not is_new then
  local has_other_items = first < received and old_digest ~= digest
  if old_method ~= method or tonumber(old_total) ~= total or has_other_items then
    return refuse(CONFLICT, 'a batch with this id has another method or other items; use another id', 'reason', 'batch')
  end
  if old_digest then return '' end -- a repeated call
  if old_role ~= role or (old_member or '') ~= calling_member() then
    return refuse(UNAUTHORIZED, 'the batch belongs to another user, or a caller with other rights; use another id')
  end
  if state ~= 'receiving' then
    return refuse(CONFLICT, 'the batch is ' .. state .. '; use another id', 'state', state)
  end
end
if first > received then
  return refuse(CONFLICT, 'the server has ' .. received .. ' items of the batch; send the next ones first',
    'received', received)
end
local items_to_store = method == '' and {} or items
local bytes = 0
for _, item in ipairs(items_to_store) do bytes = bytes + #item end
if (redis.call('HGET', k_meta, 'batchBytes') or 0) + bytes > BYTES_MAX then
  return refuse(LIMIT, 'the batches of the workspace have more than 64 MiB; retry when one has ended',
    'reason', 'bytes', 'limit', BYTES_MAX)
end
if is_new and redis.call('ZCARD', k_batches) >= BATCHES_MAX then
  return refuse(LIMIT, 'the workspace has too many batches; each is deleted a day after its end',
    'reason', 'batches', 'limit', BATCHES_MAX)
end

local position = ''
if is_new then
  redis.call('HSET', k_batch(id), 'method', method, 'caller', caller, 'role', role, 'total', total,
    'state', 'receiving', 'createdMs', now_ms, 'member', calling_member())
  position = emit('batch.created', id, cjson.encode({batchId = id, method = method, items = tonumber(total)}))
end
for i = 1, #items_to_store, PUSH_MAX do
  redis.call('RPUSH', k_batchitems(id), unpack(items_to_store, i, math.min(i + PUSH_MAX - 1, #items_to_store)))
end
add_bytes(id, bytes + PART_BYTES)
redis.call('HINCRBY', k_batch(id), 'itemBytes', bytes)
received = first + #items
redis.call('HSET', k_batch(id), 'received', received, PART, digest)
redis.call('ZADD', k_batches, now_ms + BATCH_KEPT_MS, id)
if method == '' then redis.call('HSET', k_batch(id), 'done', received, 'processor', actor) end
if received < total then return position end
if method == '' then
  end_batch(id, 'completed')
  return emit('batch.completed', id,
    cjson.encode({batchId = id, processorId = actor, itemsProcessed = tonumber(total), itemsFailed = 0}))
end
redis.call('HSET', k_batch(id), 'state', 'processing')
redis.call('ZADD', k_batches, 'inf', id)
redis.call('ZADD', k_batchwork, now_ms + LEASE_MS, id) -- the caller begins to process it
return position
