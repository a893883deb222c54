-- overdue: ballots and batches whose time is over. The timer of the sweep finds them, too.
-- uses  clock event expiry
-- KEYS  ballots openballots ballot votes

-- Ends and deletes ballots.
-- Defines end_ballot(decision, state) -> the payload of its event; expire_ballot(decision); and
-- end_overdue_ballots(), which expires ballots after their deadline and deletes those that ended BALLOT_KEPT_MS ago.
local BALLOT_KEPT_MS, OVERDUE_MAX = 86400000, 10 -- OVERDUE_MAX per call
local function end_ballot(decision, state)
  redis.call('HSET', k_ballot(decision), 'state', state)
  redis.call('ZADD', k_ballots, now_ms + BALLOT_KEPT_MS, decision)
  redis.call('ZREM', k_openballots, decision)
  local counts = redis.call('HMGET', k_ballot(decision), 'votes', 'voters')
  return cjson.encode({decision = decision, votes = tonumber(counts[1]), voters = tonumber(counts[2])})
end
local function expire_ballot(decision) emit('ballot.expired', decision, end_ballot(decision, 'expired')) end

local function end_overdue_ballots()
  for _, decision in ipairs(redis.call('ZRANGEBYSCORE', k_ballots, '-inf', now_ms, 'LIMIT', 0, OVERDUE_MAX)) do
    if redis.call('HGET', k_ballot(decision), 'state') == 'open' then
      expire_ballot(decision)
    elseif may_expire() then
      redis.call('ZREM', k_ballots, decision)
      redis.call('UNLINK', k_ballot(decision), k_votes(decision))
    end
  end
end

-- Defines first_expired(key) -> the member of batchclaims or batchwork that expired first, or nil. A lease that ends
-- more than LEASE_MS ahead has expired too, because the clock was set back.
local LEASE_MS = 5000
local function first_expired(key)
  return redis.call('ZRANGEBYSCORE', key, '-inf', now_ms, 'LIMIT', 0, 1)[1]
    or redis.call('ZRANGEBYSCORE', key, '(' .. now_ms + LEASE_MS, '+inf', 'LIMIT', 0, 1)[1]
end
