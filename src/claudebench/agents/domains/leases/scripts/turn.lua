-- turn: follows the turns of the session of the actor, and releases its files when it is idle and has no task.
--
-- flags  allow-oom
-- uses  agent_sessions path_leases event
-- KEYS  session subagents inst leased
-- ARGV  given_ms actor meta step turn background
-- `step` is `begin`, `background` (a command outlives its call), `stop`, `abort` or `subagent_end`. `turn` is the
-- id of the turn, or ''. `background` is the number of running commands and subagents, or '' if the agent does not
-- report it. Returns {position, 1 if the session is idle, deadlock}. `deadlock` comes from find_deadlock if the session
-- has to hand over a file before it stops, which is returned once in a turn; else it is empty.
local FORMER_BYTES = 400
local SUBAGENTS_CHECKED = 20
local session = session_of(actor)
local key = k_session(session)
local unchanged = {'', 0, {}}
if redis.call('EXISTS', key, k_inst(session)) < 2 then return unchanged end

-- An interrupted subagent does not report its end, so one that has been silent for IDLE_MS does not count.
local function has_subagents()
  local newest = redis.call('HLEN', k_subagents(session))
  for at = math.max(newest - SUBAGENTS_CHECKED, 0) + 1, newest do
    local i = session .. '.' .. at
    local seen_ms, started_ms, calling = unpack(redis.call('HMGET', k_session(i), 'seen', 'started', 'calling'))
    local is_recent = now_ms - (seen_ms or started_ms or 0) < (calling == '1' and CALL_MS or IDLE_MS)
    if is_recent and redis.call('EXISTS', k_inst(i)) == 1 then return true end
  end
  return false
end

local current, past_turns, is_stopped = unpack(redis.call('HMGET', key, 'turn', 'formerTurns', 'stopped'))
if step == 'background' then
  redis.call('HSET', key, 'background', 1)
  return unchanged
elseif step == 'subagent_end' then
  if not is_stopped then return unchanged end
elseif actor ~= session then
  return unchanged
elseif step == 'begin' then
  redis.call('HDEL', key, 'stopped', 'reminded')
  -- Codex sends the prompt of a subagent in the name of its session, whose turn continues.
  if turn ~= '' and turn ~= current and not has_subagents() then
    local ended = ' ' .. (current or '') .. (past_turns or ' ')
    redis.call('HSET', key, 'turn', turn, 'formerTurns', string.sub(ended, 1, FORMER_BYTES))
  end
  return unchanged
elseif turn ~= '' and turn ~= current and string.find(past_turns or '', ' ' .. turn .. ' ', 1, true) then
  return unchanged -- a late or repeated end
end

if background ~= '' then redis.call('HSET', key, 'background', background) end
if current_task(session) ~= 0 then
  local deadlock = step == 'stop' and find_deadlock(session) or {}
  local must_act = deadlock[1] and deadlock[1][1] == session and redis.call('HSETNX', key, 'reminded', 1) == 1
  return {'', 0, must_act and deadlock or {}}
end
if (redis.call('HGET', key, 'background') or '0') ~= '0' then return unchanged end
if background == '' and has_subagents() then
  redis.call('HSET', key, 'stopped', 1)
  return unchanged
end
redis.call('HDEL', key, 'stopped')
return {release_paths(session, redis.call('ZRANGE', k_leased(session), 0, -1), 'turn ended') or '', 1, {}}
