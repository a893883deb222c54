-- vote: counts the vote of the actor. The first voter opens the vote, and the one that makes a majority decides it.
-- Assessment: QUORUM_VOTE
--
-- uses  presence sweep overdue refuse electorate
-- KEYS  votes vote voters openvotes
-- ARGV  given_ms actor meta decision value electorate deadline_ms
-- `value` is a JSON string; `electorate` and `deadline_ms` are for a new vote. `electorate` is MessagePack.
-- Returns {position or '', 1 if the vote counts, state, votes, voters, value of the decision or ''}.

-- Opens a vote for a fixed set of voters.
-- Defines open_vote(decision, voters, deadline_ms) -> error or nil.
local VOTES_MAX = 10000
local function open_vote(decision, voters, deadline_ms)
  end_overdue_votes()
  local refusal = refuse_electorate(voters)
  if refusal then return refusal end
  if redis.call('ZCARD', k_votes) >= VOTES_MAX then
    return refuse(LIMIT, 'the workspace has too many votes; each is deleted a day after its end',
      'reason', 'votes', 'limit', VOTES_MAX)
  end
  if not voters[1] then voters = live_workers() end
  local votes = {}
  for _, i in ipairs(voters) do votes[#votes + 1], votes[#votes + 2] = i, '' end
  redis.call('HSET', k_voters(decision), unpack(votes))
  redis.call('HSET', k_vote(decision), 'state', 'open', 'votes', 0, 'most', 0, 'voters', #voters)
  redis.call('ZADD', k_votes, now_ms + deadline_ms, decision)
  redis.call('ZADD', k_openvotes, now_ms + deadline_ms, decision)
  emit('vote.opened', decision, cjson.encode({decision = decision, voters = #voters}))
end

local function count_vote()
  redis.call('HSET', k_voters(decision), actor, value)
  local position = emit('vote.cast', decision,
    '{"decision":"' .. decision .. '","instanceId":"' .. actor .. '","value":' .. value .. '}')
  local votes = redis.call('HINCRBY', k_vote(decision), 'votes', 1)
  local same = redis.call('HINCRBY', k_vote(decision), '=' .. value, 1)
  local counts = redis.call('HMGET', k_vote(decision), 'most', 'voters')
  local most, majority = math.max(counts[1], same), math.floor(counts[2] / 2) + 1
  redis.call('HSET', k_vote(decision), 'most', most)
  if same >= majority then
    redis.call('HSET', k_vote(decision), 'value', value)
    return emit('vote.decided', decision, '{"value":' .. value .. ',' .. end_vote(decision, 'decided'):sub(2))
  end
  if most + counts[2] - votes < majority then
    return emit('vote.tied', decision, end_vote(decision, 'tied'))
  end
  return position
end

local until_ms = tonumber(redis.call('ZSCORE', k_votes, decision))
local state = redis.call('HGET', k_vote(decision), 'state')
if not until_ms then
  local refusal = open_vote(decision, cmsgpack.unpack(electorate), deadline_ms)
  if refusal then return refusal end
elseif state == 'open' and until_ms <= now_ms then
  expire_vote(decision)
end
local vote = redis.call('HGET', k_voters(decision), actor)
if not vote then return refuse(CONFLICT, actor .. ' is not a voter; the voters were fixed when the vote opened') end
if vote ~= '' and vote ~= value then
  return refuse(CONFLICT, actor .. ' has voted for another value, and a vote is final', 'vote', cjson.decode(vote))
end
local position = ''
if vote == '' and redis.call('HGET', k_vote(decision), 'state') == 'open' then
  position, vote = count_vote(), value
end
local tally = redis.call('HMGET', k_vote(decision), 'state', 'votes', 'voters', 'value')
return {position, vote ~= '' and 1 or 0, tally[1], tonumber(tally[2]), tonumber(tally[3]), tally[4] or ''}
