-- ballot: reads a ballot.
--
-- uses  clock refuse
-- KEYS  ballots ballot votes
-- ARGV  given_ms decision
-- Returns {ms until the deadline, {field, value, ...}, {voter, vote or '', ...}}. A field `=<value>` has the votes for
-- this value. A ballot after its deadline has the state `expired`, also while its event is still missing.
local until_ms = redis.call('ZSCORE', k_ballots, decision)
if not until_ms then
  return refuse(NOT_FOUND, 'there is no such ballot; the first vote opens it', 'decision', decision)
end
local ballot = redis.call('HGETALL', k_ballot(decision))
local left_ms = math.max(until_ms - now_ms, 0)
for at = 1, #ballot, 2 do
  if ballot[at] == 'state' and ballot[at + 1] == 'open' and left_ms == 0 then ballot[at + 1] = 'expired' end
end
return {left_ms, ballot, redis.call('HGETALL', k_votes(decision))}
