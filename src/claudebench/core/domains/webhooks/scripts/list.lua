-- list: returns all webhooks with their secrets, or only the version if it has not changed.
--
-- KEYS  webhooks webhook webhookmeta
-- ARGV  version
-- Returns {version, id, doc, createdMs, secret, former, formerMs, off, offMs, ...}; missing values are ''. The version
-- is '' in a workspace that never had a webhook.
local current = redis.call('HGET', k_webhookmeta, 'version') or ''
local reply = {current}
if current == version then return reply end
for _, id in ipairs(redis.call('ZRANGE', k_webhooks, 0, -1)) do
  reply[#reply + 1] = id
  for _, value in ipairs(redis.call('HMGET', k_webhook(id), 'doc', 'createdMs', 'secret', 'former', 'formerMs', 'off',
      'offMs')) do
    reply[#reply + 1] = value or ''
  end
end
return reply
