-- lock_list: returns the locks that are held now, up to a limit.
--
-- uses  clock
-- KEYS  locks lockage
-- ARGV  given_ms listed_max
-- Returns {number of all, {name, holder, term, remaining ms}, ...}.
local reply = {redis.call('ZCOUNT', k_lockage, '(' .. now_ms, '+inf')}
local found = redis.call('ZRANGEBYSCORE', k_lockage, '(' .. now_ms, '+inf', 'WITHSCORES', 'LIMIT', 0, listed_max)
for at = 1, #found, 2 do
  local holder, term = string.match(redis.call('HGET', k_locks, found[at]), '(%S+) (%d+)')
  reply[#reply + 1] = {found[at], holder, tonumber(term), found[at + 1] - now_ms}
end
return reply
