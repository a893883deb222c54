-- state_read: reads a key of the shared state.
--
-- uses  clock
-- KEYS  state
-- ARGV  given_ms key
-- Returns {now_ms, version, document, siblings} as state_write.lua stored them. A key without a value has the version
-- 0.
local version, document, siblings = unpack(redis.call('HMGET', k_state(key), 'version', 'document', 'siblings'))
return {now_ms, tonumber(version or 0), document or '', tonumber(siblings or 0)}
