-- lock_list: returns the locks that are held now, up to a limit.
--
-- uses  clock
-- KEYS  locks lockage
-- ARGV  given_ms listed_max
-- Returns {number of all, {name, holder, term, remaining ms}, ...}.
local reply = {redis.call('ZCOUNT', k_lockage, '(' .. now_ms, '+inf')}
local held = redis.call('ZRANGEBYSCORE', k_lockage, '(' .. now_ms, '+inf', 'WITHSCORES', 'LIMIT', 0, listed_max)
for at = 1, #held, 2 do
  local name = held[at]
  local until_ms = held[at + 1]
  local holder, term = string.match(redis.call('HGET', k_locks, name), '(%S+) (%d+)')
  reply[#reply + 1] = {name, holder, tonumber(term), until_ms - now_ms}
end
return reply
