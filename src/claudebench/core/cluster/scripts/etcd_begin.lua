-- etcd_begin: reads what a change in etcd needs from the store, and counts as a heartbeat of its actor.
--
-- flags  allow-oom
-- uses  presence clock
-- KEYS  meta role
-- ARGV  given_ms actor meta kind
-- Returns {time, last revision of this kind in the log, highest term or version that the store knows}.
local appended, lock_term, deleted_version, floor, role_floor =
  unpack(redis.call('HMGET', k_meta, 'etcd:' .. kind, 'lockTerm', 'deletedVersion', 'floor', 'roleFloor'))
local highest = math.max(appended or 0, lock_term or 0, deleted_version or 0, floor or 0)
if kind == 'leader' then highest = math.max(role_floor or 0, redis.call('HGET', k_role('leader'), 'term') or 0) end
return {now_ms, tonumber(appended or 0), highest}
