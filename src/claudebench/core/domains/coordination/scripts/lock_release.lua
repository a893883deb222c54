-- lock_release: frees a lock of an instance.
--
-- flags  allow-oom
-- uses  presence sweep lock event
-- ARGV  given_ms actor meta name term
-- Returns {position, term}; fails with STALE unless the actor holds the lock, with `term` under this one.
local lock = load_lock(name)
if lock.holder ~= actor or (term ~= '' and lock.term ~= tonumber(term)) then return refuse_lost(lock) end
delete_lock(name)
return {emit('lock.released', name, cjson.encode({name = name, holder = actor, term = lock.term})), lock.term}
