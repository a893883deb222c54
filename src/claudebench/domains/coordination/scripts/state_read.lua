-- state_read: reads a key of the shared state.
--
-- uses  clock
-- KEYS  state
-- ARGV  given_ms key
-- Returns {now_ms, version, document, siblings} as state_write.lua stored them. A key without a value has the version
-- 0.
local kept = redis.call('HMGET', k_state(key), 'version', 'document', 'siblings')
return {now_ms, tonumber(kept[1] or 0), kept[2] or '', tonumber(kept[3] or 0)}
