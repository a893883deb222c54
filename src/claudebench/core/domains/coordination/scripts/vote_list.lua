-- vote_list: returns the open votes, those that expire first at the beginning.
--
-- uses  clock
-- KEYS  openvotes vote
-- ARGV  given_ms listed_max
-- Returns {number of all, {name, votes, voters, ms until the deadline}, ...}.
local reply = {redis.call('ZCOUNT', k_openvotes, '(' .. now_ms, '+inf')}
local open = redis.call('ZRANGEBYSCORE', k_openvotes, '(' .. now_ms, '+inf', 'WITHSCORES', 'LIMIT', 0, listed_max)
for at = 1, #open, 2 do
  local decision = open[at]
  local until_ms = open[at + 1]
  local votes, voters = unpack(redis.call('HMGET', k_vote(decision), 'votes', 'voters'))
  reply[#reply + 1] = {decision, tonumber(votes), tonumber(voters), until_ms - now_ms}
end
return reply
