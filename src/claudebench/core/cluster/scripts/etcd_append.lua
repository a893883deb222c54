-- etcd_append: appends the events of a change in etcd, unless the log has them.
--
-- flags  allow-oom
-- uses  event
-- KEYS  meta locks lockage
-- ARGV  given_ms actor meta kind revision ...
-- The further arguments are the type, subject and payload of each event. The counters of the store follow the revision,
-- so that they continue it if the store decides again. Returns {a position at or after the last of these events}.
if tonumber(revision) <= tonumber(redis.call('HGET', k_meta, 'etcd:' .. kind) or 0) then return {last_position()} end
local counter = ({lock = 'lockTerm', state = 'deletedVersion'})[kind]
if counter and tonumber(revision) > tonumber(redis.call('HGET', k_meta, counter) or 0) then
  redis.call('HSET', k_meta, counter, revision)
end
if kind == 'lock' then redis.call('UNLINK', k_locks, k_lockage) end -- their terms are outdated
redis.call('HSET', k_meta, 'etcd:' .. kind, revision)
for at = 6, #ARGV, 3 do emit(ARGV[at], ARGV[at + 1], ARGV[at + 2]) end
return {last_position()}
