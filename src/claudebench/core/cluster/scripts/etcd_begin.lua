-- etcd_begin: reads what a change in etcd needs from the store, and counts as a heartbeat of its actor.
--
-- flags  allow-oom
-- uses  presence clock
-- KEYS  meta role
-- ARGV  given_ms actor meta kind
-- Returns {time, last revision of this kind in the log, highest term or version that the store knows}.
local kept = redis.call('HMGET', k_meta, 'etcd:' .. kind, 'lockTerm', 'deletedVersion', 'floor', 'roleFloor')
local highest = math.max(kept[1] or 0, kept[2] or 0, kept[3] or 0, kept[4] or 0)
if kind == 'leader' then highest = math.max(kept[5] or 0, redis.call('HGET', k_role('leader'), 'term') or 0) end
return {now_ms, tonumber(kept[1] or 0), highest}
