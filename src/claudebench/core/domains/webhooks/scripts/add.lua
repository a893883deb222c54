-- add: adds a webhook and its consumer group, which starts after this event.
--
-- uses  presence sweep refuse event consumer_group
-- KEYS  webhooks webhook webhookmeta
-- ARGV  given_ms actor meta doc secret payload partitions
-- Returns {position, id, now_ms}; fails with LIMIT if there are too many webhooks or consumer groups.
local WEBHOOKS_MAX = 16
if redis.call('ZCARD', k_webhooks) >= WEBHOOKS_MAX then
  return refuse(LIMIT, 'the workspace has too many webhooks; remove one first',
    'reason', 'webhooks', 'limit', WEBHOOKS_MAX)
end
local n = (redis.call('HGET', k_webhookmeta, 'seq') or 0) + 1
local id = 'wh-' .. n
local refusal = no_group('webhook.' .. id, partitions)
if refusal then return refusal end

redis.call('HSET', k_webhook(id), 'doc', doc, 'secret', secret, 'createdMs', now_ms)
redis.call('ZADD', k_webhooks, n, id)
local position = emit('webhook.added', id, '{"id":"' .. id .. '",' .. string.sub(payload, 2))
begin_group('webhook.' .. id, partitions, position)
redis.call('HSET', k_webhookmeta, 'seq', n, 'version', position)
return {position, id, now_ms}
