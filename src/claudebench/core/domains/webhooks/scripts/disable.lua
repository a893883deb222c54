-- disable: disables a webhook and deletes its consumer group and dead letters. It stays in the list.
--
-- flags  allow-oom
-- uses  refuse event consumer_group
-- KEYS  webhook webhookmeta
-- ARGV  given_ms actor meta id reason
-- Returns {position, 1}, or {position of the newest event, 0} if it was disabled or removed before. `reason` is JSON.
local doc, disabled_reason = unpack(redis.call('HMGET', k_webhook(id), 'doc', 'off'))
if not doc or disabled_reason then return {last_position(), 0} end
redis.call('HSET', k_webhook(id), 'off', reason, 'offMs', now_ms)
end_group('webhook.' .. id)
local position = emit('webhook.disabled', id, '{"id":"' .. id .. '","reason":' .. reason .. '}')
redis.call('HSET', k_webhookmeta, 'version', position)
return {position, 1}
