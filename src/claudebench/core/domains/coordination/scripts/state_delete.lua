-- state_delete: deletes a key of the shared state, if its version is still the expected one.
--
-- flags  allow-oom
-- uses  presence event refuse
-- KEYS  state statekeys meta
-- ARGV  given_ms actor meta key expected_version
-- Returns {position}.
local version = tonumber(redis.call('HGET', k_state(key), 'version') or 0)
if version ~= tonumber(expected_version) then
  return refuse(STALE, 'the value has changed; read it, then retry with its version', 'current', version,
    'about', 'state')
end
redis.call('UNLINK', k_state(key))
redis.call('ZREM', k_statekeys, key)
local deleted = math.max(version, tonumber(redis.call('HGET', k_meta, 'deletedVersion') or 0))
redis.call('HSET', k_meta, 'deletedVersion', deleted)
return {emit('state.deleted', key, cjson.encode({key = key, version = version}))}
