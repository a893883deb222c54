-- state_write: writes a key of the shared state, if its version is still the expected one.
-- Assessment: SYNC_GLOBAL_STATE
--
-- uses  presence event refuse
-- KEYS  state statekeys meta
-- ARGV  given_ms actor meta key expected_version document siblings
-- `document` is a value (JSON), or a list of `siblings` values of sites; then `siblings` is at least 1. Such a list can
-- only be replaced by another one. Returns {position, version}. New keys continue the versions of deleted ones, so that
-- a version never belongs to two values of a key.
local KEYS_MAX = 10000
local old_version, old_siblings = unpack(redis.call('HMGET', k_state(key), 'version', 'siblings'))
local version = tonumber(old_version or 0)
if version ~= tonumber(expected_version) then
  return refuse(STALE, 'the value has changed; read it, then retry with its version', 'current', version,
    'about', 'state')
elseif siblings == '0' and (old_siblings or '0') ~= '0' then
  return refuse(CONFLICT, 'several sites write this key; pass the name of yours as site')
elseif version == 0 and redis.call('ZCARD', k_statekeys) >= KEYS_MAX then
  return refuse(LIMIT, 'the workspace has too many keys of shared state; delete some first',
    'reason', 'keys', 'limit', KEYS_MAX)
end
if version == 0 then
  version = tonumber(redis.call('HGET', k_meta, 'deletedVersion') or 0)
  redis.call('ZADD', k_statekeys, 0, key)
end
version = math.max(version + 1, tonumber(redis.call('HGET', k_meta, 'floor') or 0))
redis.call('HSET', k_state(key), 'version', version, 'document', document, 'siblings', siblings)
return {emit('state.changed', key, cjson.encode({key = key, version = version, siblings = tonumber(siblings)})),
  version}
