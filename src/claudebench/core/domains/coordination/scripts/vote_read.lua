-- vote_read: reads a vote.
--
-- uses  clock refuse
-- KEYS  votes vote voters
-- ARGV  given_ms decision
-- Returns {ms until the deadline, {field, value, ...}, {voter, vote or '', ...}}. A field `=<value>` has the votes for
-- this value. A vote after its deadline has the state `expired`, also while its event is still missing.
local until_ms = redis.call('ZSCORE', k_votes, decision)
if not until_ms then
  return refuse(NOT_FOUND, 'there is no such vote; the first voter opens it', 'decision', decision)
end
local vote = redis.call('HGETALL', k_vote(decision))
local left_ms = math.max(until_ms - now_ms, 0)
for at = 1, #vote, 2 do
  if vote[at] == 'state' and vote[at + 1] == 'open' and left_ms == 0 then vote[at + 1] = 'expired' end
end
return {left_ms, vote, redis.call('HGETALL', k_voters(decision))}
