-- leader_take: makes a server the leader of a workspace, or renews its lease, unless another server leads.
--
-- flags  allow-oom
-- uses  clock event
-- KEYS  role meta
-- ARGV  given_ms actor meta server lease_ms ...
-- Returns {leader, term, remaining ms}. Only a new leader gets a new term, and only this appends an event.
-- If the clock was set back, a lease is shortened to its original duration.
-- If etcd has elected the server, its term and the end of its lease follow. For an outdated term, the leader is ''.
local stored_owner, stored_term, stored_until_ms, stored_lease_ms =
  unpack(redis.call('HMGET', k_role('leader'), 'owner', 'term', 'untilMs', 'leaseMs'))
local leader = stored_owner or ''
local term = tonumber(stored_term or 0)
local until_ms = math.min(tonumber(stored_until_ms or 0), now_ms + (stored_lease_ms or 0))
local etcd_term = tonumber(ARGV[6])
local etcd_until_ms = ARGV[7]
if etcd_term then
  local is_outdated = etcd_term < term or (etcd_term == term and leader ~= server)
  if is_outdated then return {'', term, 0} end
elseif leader ~= '' and leader ~= server and until_ms > now_ms then
  redis.call('HSET', k_role('leader'), 'untilMs', until_ms)
  return {leader, term, until_ms - now_ms}
end
local floor = tonumber(redis.call('HGET', k_meta, 'roleFloor') or 0) -- the store may have lost lower terms
local is_new = leader ~= server or (etcd_term or floor) > term
if is_new then term = etcd_term or math.max(term + 1, floor) end
redis.call('HSET', k_role('leader'), 'owner', server, 'term', term, 'untilMs', etcd_until_ms or now_ms + lease_ms,
  'leaseMs', lease_ms)
if is_new then
  if leader == server then until_ms = math.min(until_ms, now_ms) end -- its former term ends now
  emit('leader.elected', server,
    cjson.encode({leader = server, term = term, previousEndMs = until_ms > 0 and until_ms or nil}))
end
return {server, term, tonumber(lease_ms)}
