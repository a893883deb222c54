-- overdue: votes and batches whose time is over. The timer of the sweep finds them, too.
-- uses  clock event expiry
-- KEYS  votes openvotes vote voters

local VOTE_KEPT_MS = 86400000 -- 1 day
local OVERDUE_MAX = 10 -- per call

-- Ends a vote with a final state, and returns the payload for its event.
local function end_vote(decision, state)
  redis.call('HSET', k_vote(decision), 'state', state)
  redis.call('ZADD', k_votes, now_ms + VOTE_KEPT_MS, decision)
  redis.call('ZREM', k_openvotes, decision)
  local counts = redis.call('HMGET', k_vote(decision), 'votes', 'voters')
  return cjson.encode({decision = decision, votes = tonumber(counts[1]), voters = tonumber(counts[2])})
end

local function expire_vote(decision) emit('vote.expired', decision, end_vote(decision, 'expired')) end

-- Expires the open votes whose deadline has passed, and deletes the votes that ended VOTE_KEPT_MS ago.
local function end_overdue_votes()
  for _, decision in ipairs(redis.call('ZRANGEBYSCORE', k_votes, '-inf', now_ms, 'LIMIT', 0, OVERDUE_MAX)) do
    if redis.call('HGET', k_vote(decision), 'state') == 'open' then
      expire_vote(decision)
    elseif may_expire() then
      redis.call('ZREM', k_votes, decision)
      redis.call('UNLINK', k_vote(decision), k_voters(decision))
    end
  end
end

local LEASE_MS = 5000

-- Returns the element of batchclaims or batchwork whose lease expired first, or nil. A lease that ends more than
-- LEASE_MS ahead has expired too, because the clock was set back.
local function first_expired(key)
  return redis.call('ZRANGEBYSCORE', key, '-inf', now_ms, 'LIMIT', 0, 1)[1]
    or redis.call('ZRANGEBYSCORE', key, '(' .. now_ms + LEASE_MS, '+inf', 'LIMIT', 0, 1)[1]
end
