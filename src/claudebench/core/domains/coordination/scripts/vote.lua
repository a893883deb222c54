-- vote: counts the vote of the actor. The first voter opens the vote, and the one that makes a majority decides it.
-- Assessment: QUORUM_VOTE
--
-- uses  presence sweep overdue refuse electorate
-- KEYS  votes vote voters openvotes
-- ARGV  given_ms actor meta decision value electorate deadline_ms
-- `value` is a JSON string; `electorate` and `deadline_ms` are for a new vote. `electorate` is MessagePack.
-- Returns {position or '', 1 if the vote counts, state, votes, voters, value of the decision or ''}.

-- Opens a vote for a fixed set of voters. Returns an error, or nil.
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
  for _, i in ipairs(voters) do
    votes[#votes + 1] = i
    votes[#votes + 1] = ''
  end
  local count = redis.call('HSET', k_voters(decision), unpack(votes)) -- a voter that is listed twice counts once
  redis.call('HSET', k_vote(decision), 'state', 'open', 'votes', 0, 'most', 0, 'voters', count)
  redis.call('ZADD', k_votes, now_ms + deadline_ms, decision)
  redis.call('ZADD', k_openvotes, now_ms + deadline_ms, decision)
  emit('vote.opened', decision, cjson.encode({decision = decision, voters = count}))
end

local until_ms = tonumber(redis.call('ZSCORE', k_votes, decision))
if not until_ms then
  local refusal = open_vote(decision, cmsgpack.unpack(electorate), deadline_ms)
  if refusal then return refusal end
elseif until_ms <= now_ms and redis.call('HGET', k_vote(decision), 'state') == 'open' then
  expire_vote(decision)
end
local vote = redis.call('HGET', k_voters(decision), actor)
if not vote then return refuse(CONFLICT, actor .. ' is not a voter; the voters were fixed when the vote opened') end
if vote ~= '' and vote ~= value then
  return refuse(CONFLICT, actor .. ' has voted for another value, and a vote is final', 'vote', cjson.decode(vote))
end
-- `most` counts the votes for the leading value, and `same` the votes for the actor's value.
local state, votes, voters, decided, most, same =
  unpack(redis.call('HMGET', k_vote(decision), 'state', 'votes', 'voters', 'value', 'most', '=' .. value))
votes = tonumber(votes)
voters = tonumber(voters)
if vote ~= '' or state ~= 'open' then return {'', vote ~= '' and 1 or 0, state, votes, voters, decided or ''} end

votes = votes + 1
same = (same or 0) + 1
most = math.max(most, same)
redis.call('HSET', k_voters(decision), actor, value)
redis.call('HSET', k_vote(decision), 'votes', votes, 'most', most, '=' .. value, same)
local position = emit('vote.cast', decision,
  '{"decision":"' .. decision .. '","instanceId":"' .. actor .. '","value":' .. value .. '}')
local majority = math.floor(voters / 2) + 1
if same >= majority then
  state = 'decided'
  decided = value
  redis.call('HSET', k_vote(decision), 'value', value)
  position = emit('vote.decided', decision, '{"value":' .. value .. ',' .. end_vote(decision, state):sub(2))
elseif most + voters - votes < majority then
  state = 'tied'
  position = emit('vote.tied', decision, end_vote(decision, state))
end
return {position, 1, state, votes, voters, decided or ''}
