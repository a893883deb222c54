-- remove: removes a webhook with its secrets, consumer group and dead letters.
--
-- flags  allow-oom
-- uses  presence sweep refuse event consumer_group
-- KEYS  webhooks webhook webhookmeta
-- ARGV  given_ms actor meta id
-- Returns {position}.
if redis.call('ZREM', k_webhooks, id) == 0 then
  return refuse(NOT_FOUND, 'there is no such webhook', 'id', id, 'about', 'webhook')
end
redis.call('UNLINK', k_webhook(id))
end_group('webhook.' .. id)
local position = emit('webhook.removed', id, cjson.encode({id = id}))
redis.call('HSET', k_webhookmeta, 'version', position)
return {position}
