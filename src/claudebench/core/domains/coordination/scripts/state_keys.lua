-- state_keys: lists keys of the shared state by name.
--
-- KEYS  state statekeys
-- ARGV  after limit
-- Returns {key, version, ...} with up to `limit` keys after the key `after`.
local reply = {}
for _, key in ipairs(redis.call('ZRANGEBYLEX', k_statekeys, '(' .. after, '+', 'LIMIT', 0, limit)) do
  reply[#reply + 1] = key
  reply[#reply + 1] = tonumber(redis.call('HGET', k_state(key), 'version'))
end
return reply
