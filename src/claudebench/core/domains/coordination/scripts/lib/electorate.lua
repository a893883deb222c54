-- electorate: the voters of a new vote.
-- uses  refuse
-- KEYS  alive offline session
--
-- Defines refuse_electorate(voters) -> error or nil: the actor must be one of the voters. If `voters` is empty, all of
-- live_workers() can vote. Agent sessions cannot: most of them never would, and then nothing is decided.
-- Refusals come before the loop over all instances, so that repeated ones do not delay other calls.
local VOTERS_MAX = 1000
local function is_worker(i)
  return redis.call('ZSCORE', k_alive, i) and not redis.call('ZSCORE', k_offline, i)
    and redis.call('EXISTS', k_session(i)) == 0
end

local function refuse_electorate(voters)
  local can_vote = not voters[1] and is_worker(actor)
  for _, i in ipairs(voters) do can_vote = can_vote or i == actor end
  if not voters[1] and redis.call('ZCARD', k_alive) > VOTERS_MAX then
    return refuse(LIMIT, 'too many instances are alive; pass the voters as electorate',
      'reason', 'voters', 'limit', VOTERS_MAX)
  elseif not can_vote then
    return refuse(CONFLICT, actor .. ' is not a voter; register it first, or add it to the `electorate`')
  end
end

local function live_workers()
  local workers = {}
  for _, i in ipairs(redis.call('ZRANGE', k_alive, 0, -1)) do
    if is_worker(i) then workers[#workers + 1] = i end
  end
  return workers
end
