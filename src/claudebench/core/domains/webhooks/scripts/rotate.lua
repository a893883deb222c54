-- rotate: replaces the secret of a webhook. The former one stays valid for `keep_ms`.
--
-- uses  presence sweep refuse event
-- KEYS  webhook webhookmeta
-- ARGV  given_ms actor meta id secret keep_ms
-- Returns {position, ms until which the former secret is valid}.
local former = redis.call('HGET', k_webhook(id), 'secret')
if not former then return refuse(NOT_FOUND, 'there is no such webhook', 'id', id, 'about', 'webhook') end
local until_ms = now_ms + keep_ms
redis.call('HSET', k_webhook(id), 'secret', secret, 'former', former, 'formerMs', until_ms)
local position = emit('webhook.rotated', id, cjson.encode({id = id, formerSecretUntilMs = until_ms}))
redis.call('HSET', k_webhookmeta, 'version', position)
return {position, until_ms}
