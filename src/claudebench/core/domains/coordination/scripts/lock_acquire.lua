-- lock_acquire: gives a free lock to an instance, or renews the lease of its holder.
--
-- uses  presence sweep lock refuse event
-- KEYS  locks lockage meta
-- ARGV  given_ms actor meta name term lease_ms is_next
-- With `term`, it fails with STALE unless the actor holds the lock under this term. If `is_next` is 0, others wait for
-- the lock, and the actor can only renew it.
-- Returns {position, holder, term, remaining ms}. The position is '' unless the lock has a new holder.
-- Each new lock deletes up to two that ended a day ago, or just now if there are LOCKS_MAX.
local LOCKS_MAX = 10000
local KEPT_MS = 86400000
local lock = load_lock(name)
local is_mine = lock.holder == actor
local is_valid = lock.until_ms > now_ms
-- After a data loss, new terms start at `floor`. For an older term, the store may have lost a release or a later
-- holder. The actor keeps such a term only if it names the term and its lease has not expired.
if is_mine and (term == '' or not is_valid) and lock.term < tonumber(redis.call('HGET', k_meta, 'floor') or 0) then
  is_mine = false
  is_valid = false
end
if term ~= '' and not (is_mine and lock.term == tonumber(term)) then return refuse_lost(lock) end
if not is_mine and (is_valid or is_next == '0') then
  return {'', lock.holder, lock.term, math.max(lock.until_ms - now_ms, 0), is_repeatable = true}
end
if lock.holder == '' then
  local is_full = redis.call('ZCARD', k_lockage) >= LOCKS_MAX
  local old = redis.call('ZRANGEBYSCORE', k_lockage, '-inf', now_ms - (is_full and 0 or KEPT_MS), 'LIMIT', 0, 2)
  if is_full and #old == 0 then
    return refuse(LIMIT, 'the workspace has too many locks; release some', 'reason', 'locks', 'limit', LOCKS_MAX)
  end
  for _, expired_name in ipairs(old) do delete_lock(expired_name) end
end

if not is_mine then lock.term = redis.call('HINCRBY', k_meta, 'lockTerm', 1) end
redis.call('HSET', k_locks, name, actor .. ' ' .. lock.term .. ' ' .. lease_ms)
redis.call('ZADD', k_lockage, now_ms + lease_ms, name)
if is_mine then return {'', actor, lock.term, tonumber(lease_ms), is_repeatable = true} end
local payload = {name = name, holder = actor, term = lock.term, leaseMs = tonumber(lease_ms)}
if lock.holder == actor then lock.until_ms = math.min(lock.until_ms, now_ms) end -- its former term ends now
if lock.holder ~= '' then
  payload.previousHolder = lock.holder
  payload.previousEndMs = lock.until_ms
end
return {emit('lock.acquired', name, cjson.encode(payload)), actor, lock.term, tonumber(lease_ms)}
