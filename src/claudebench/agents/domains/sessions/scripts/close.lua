-- close: ends a session with its subagents, or one subagent, and releases their tasks and files.
--
-- flags  allow-oom
-- uses  sweep attempts instance_extension event questions runs
-- KEYS  inst held alive offline session subagents work unwatched
-- ARGV  given_ms actor meta instance process is_lost reason if_outlived
-- With `process`, the session only ends if this is its current process. If `is_lost` is 1, tasks that were in progress
-- count as lost by their worker. If `if_outlived` is 1, the session only ends if it has outlived its attempt.
-- Returns {position, n, ...} with the released tasks; the position is '' if nothing ended.
local HELD_MAX = 1000
local reply = {''}
if process ~= '' and redis.call('HGET', k_session(instance), 'process') ~= process then return reply end
if if_outlived == '1' then
  if not has_outlived_attempt(instance) then return reply end -- the next attempt has resumed it
  redis.call('ZREM', k_unwatched, instance)
end

local function close(i)
  if redis.call('EXISTS', k_inst(i), k_session(i)) < 2 then return end
  for _, n in ipairs(redis.call('ZRANGE', k_held(i), 0, HELD_MAX - 1)) do
    local t = load_task(n)
    if is_lost == '1' then lose_task(t, 'owner died') else give_back(t, 'session ended') end
    if is_free(t) then reply[#reply + 1] = t.n end
  end
  redis.call('DEL', k_inst(i))
  redis.call('HDEL', k_work(i), 'keepGoing') -- a session that returns does not continue by itself
  -- An agent can still run after its attempt. The old epoch keeps it from reporting for the next one.
  if if_outlived ~= '1' then redis.call('HDEL', k_work(i), 'startedFor') end
  redis.call('ZREM', k_alive, i)
  redis.call('ZREM', k_offline, i)
  redis.call('HSET', k_session(i), 'ended', now_ms)
  after_instance_ended(i, is_lost == '1')
  forget_questions(i)
  reply[1] = emit('instance.unregistered', i, '{"instanceId":"' .. i .. '","reason":' .. reason .. '}')
end
for _, subagent in ipairs(redis.call('HVALS', k_subagents(instance))) do close(subagent) end
close(instance)
return reply
