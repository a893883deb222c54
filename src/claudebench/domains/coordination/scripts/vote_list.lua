-- vote_list: returns the open votes, those that expire first at the beginning.
--
-- uses  clock
-- KEYS  openvotes vote
-- ARGV  given_ms listed_max
-- Returns {number of all, {name, votes, voters, ms until the deadline}, ...}.
local reply = {redis.call('ZCOUNT', k_openvotes, '(' .. now_ms, '+inf')}
local found = redis.call('ZRANGEBYSCORE', k_openvotes, '(' .. now_ms, '+inf', 'WITHSCORES', 'LIMIT', 0, listed_max)
for at = 1, #found, 2 do
  local votes, voters = unpack(redis.call('HMGET', k_vote(found[at]), 'votes', 'voters'))
  reply[#reply + 1] = {found[at], tonumber(votes), tonumber(voters), found[at + 1] - now_ms}
end
return reply
