-- component: the desired state of a component, its participants, and the steps of a switchover.
-- uses  clock refuse term
-- KEYS  component participants statuses

-- The desired state of a component (strategy, epoch and phase of a switchover) and its participants.
-- Needs the arguments `component` and `default`. Defines read_desired() -> desired state, desired_fields(desired) ->
-- list, expire_participants() and live_participants() -> processes with a valid lease. If the clock was set back,
-- leases are shortened.
local PARTICIPANTS_MAX = 1000
local PARTICIPANT_MAX_MS = 60000 -- the longest lease
local function read_desired()
  local stored = redis.call('HMGET', k_component(component), 'strategy', 'epoch', 'phase', 'target', 'former', 'reason',
    'sinceMs')
  return {
    strategy = stored[1] or default, epoch = tonumber(stored[2] or 0), phase = stored[3] or 'steady',
    target = stored[4] or '', former = stored[5] or '', reason = stored[6] or '', since_ms = tonumber(stored[7] or 0)
  }
end

local function desired_fields(desired)
  return {desired.strategy, desired.epoch, desired.phase, desired.target, desired.former, desired.reason,
    desired.since_ms}
end

local function expire_participants()
  for _, process in ipairs(redis.call('ZRANGEBYSCORE', k_participants(component), '-inf', now_ms)) do
    redis.call('HDEL', k_statuses(component), process)
    redis.call('ZREM', k_participants(component), process)
  end
  local longest_ms = now_ms + PARTICIPANT_MAX_MS
  for _, process in ipairs(redis.call('ZRANGEBYSCORE', k_participants(component), '(' .. longest_ms, '+inf')) do
    redis.call('ZADD', k_participants(component), longest_ms, process)
  end
end

local function live_participants()
  return redis.call('ZRANGEBYSCORE', k_participants(component), '(' .. now_ms, '+inf', 'LIMIT', 0, PARTICIPANTS_MAX)
end

-- The steps of a switchover. Only the current coordinator can take them, each one once.
-- Needs the arguments `owner`, `term` and `epoch`. Defines
-- not_at(desired, phase) -> error or nil, which checks the lease of the coordinator, the phase and the epoch;
-- not_all(desired, state) -> error or nil, which checks that every live participant has this state in this epoch;
-- enter_phase(desired, increment) -> payload of the event, which saves `desired` with its epoch increased. It removes
-- participants whose lease has expired, so that they cannot return if the clock is set back.
local function not_at(desired, phase)
  local leads, refusal = holds_term('switch:' .. component, owner, term)
  if not leads then return refusal end
  if desired.phase ~= phase or desired.epoch ~= tonumber(epoch) then
    local message = 'the component is ' .. desired.phase .. ' at epoch ' .. desired.epoch
    return refuse(CONFLICT, message, 'phase', desired.phase, 'current', desired.epoch)
  end
end

local function not_all(desired, state)
  for _, process in ipairs(live_participants()) do
    local status = redis.call('HGET', k_statuses(component), process) or ''
    if string.match(status, '^%d+ %a+') ~= desired.epoch .. ' ' .. state then
      return refuse(CONFLICT, 'a participant is not ' .. state .. ' yet', 'reason', 'participants', 'process', process)
    end
  end
end

local function enter_phase(desired, increment)
  expire_participants()
  desired.epoch = desired.epoch + increment
  local payload = cjson.encode({component = component, from = desired.former, to = desired.target,
    epoch = desired.epoch, reason = desired.reason ~= '' and desired.reason or nil})
  if desired.phase == 'steady' then
    desired.target = ''
    desired.former = ''
  end
  redis.call('HSET', k_component(component), 'strategy', desired.strategy, 'epoch', desired.epoch,
    'phase', desired.phase, 'target', desired.target, 'former', desired.former, 'reason', desired.reason,
    'sinceMs', now_ms)
  shared.event_strategy = nil -- `emit` must read it again
  return payload
end
