-- announce: renews the entry of a server, and returns the entries of all running servers.
--
-- flags  allow-oom
-- uses  clock
-- KEYS  servers serverage
-- ARGV  given_ms server document lease_ms
-- Returns {document, ...}. If the clock was set back, the entries of other servers are shortened to their original
-- duration. The entry of the only server has no end, so its renewal writes nothing; the next server shortens it too.
local SERVERS_MAX = 1000
if document == '' then return redis.call('HVALS', k_servers) end -- a child process has no entry of its own
if redis.call('HLEN', k_servers) == 1 and redis.call('HGET', k_servers, server) == document then
  redis.call('ZADD', k_serverage, '+inf', server)
  return {document}
end
local until_ms = now_ms + lease_ms
local expired = redis.call('ZRANGEBYSCORE', k_serverage, '-inf', now_ms, 'LIMIT', 0, SERVERS_MAX)
for _, name in ipairs(expired) do
  redis.call('ZREM', k_serverage, name)
  redis.call('HDEL', k_servers, name)
end
for _, name in ipairs(redis.call('ZRANGEBYSCORE', k_serverage, string.format('(%d', until_ms), '+inf')) do
  redis.call('ZADD', k_serverage, until_ms, name)
end
redis.call('ZADD', k_serverage, until_ms, server)
redis.call('HSET', k_servers, server, document)
return redis.call('HVALS', k_servers)
