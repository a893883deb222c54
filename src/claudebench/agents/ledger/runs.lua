-- runs: what happens while a worker runs a program for a task. The worker reads it when the program has ended.
-- uses  task persons agent_sessions
-- KEYS  task work session unwatched subagents inst
--
-- A task keeps the record of its latest run, with these fields:
--   epoch           the attempt to which the run belongs
--   needs_report    the program is an agent, so only its report can complete the task
--   ends_at_report  the agent is to stop as soon as it has reported
--   session         the session of the agent, once one of its hooks has arrived
--   outcome         the reported outcome; nil if there is no report, or if it was withdrawn
--   texts           the other fields of the report, each as JSON
--   has_returned    the tool call that has made the report has ended
--   asked           the states in which the agent was asked for its report: `idle`, `waiting` (for background jobs),
--                   and `lingering` (it has reported, but its background jobs keep its program from exiting)
--   questions       the ids of the questions about its tool calls, by the hash of the call
--   refused         its tool calls that were denied, oldest first

-- Returns the number and epoch of the task for which a worker has started session i or its parent, or nil.
local function started_for(i)
  local session = session_of(i)
  return string.match(redis.call('HGET', k_work(session), 'startedFor') or '', '^(%d+) (%d+)$')
end

-- Returns whether session i has only inherited task n from its agent: as a subagent, or as a program in its shell.
local function is_helper(i, n)
  local starter = redis.call('HGET', k_session(i), 'startedBy') or ''
  return session_of(i) ~= i or starter ~= i and started_for(starter) == tostring(n)
end

-- Returns task n if it is in progress in this epoch, else nil. The epoch '' matches any attempt.
local function running_task(n, epoch)
  local t = n and load_task(n)
  if not t or t.status ~= 'in_progress' then return nil end
  if epoch ~= '' and tonumber(epoch) ~= t.epoch then return nil end
  return t
end

-- Returns the running task for which a worker has started session i, or nil. A hook can name any task, so a task of
-- another member does not count.
local function task_of_run(i)
  local t = running_task(started_for(i))
  if t and member_of(t.owner) == member_of(i) then return t end
end

-- Returns whether session i ends with an attempt, and that attempt is over. A takeover is an attempt of its own.
local function has_outlived_attempt(i)
  local n = redis.call('ZSCORE', k_unwatched, i)
  if not n then return false end
  local t = load_task(n)
  local _, epoch = started_for(i) -- nil before the session's first hook, and after its end
  if not t or epoch and tonumber(epoch) ~= t.epoch then return true end
  return t.status ~= 'in_progress' and not (t.status == 'pending' and is_taken_over(t))
end

local function new_run(t) return {epoch = t.epoch, texts = {}, asked = {}, questions = {}, refused = {}} end

-- Returns the record of the latest run in a task's current attempt.
local function load_run(t)
  local packed = redis.call('HGET', k_task(t.n), 'run')
  local run = packed and cmsgpack.unpack(packed)
  return run and run.epoch == t.epoch and run or new_run(t)
end

local function store_run(t, run) redis.call('HSET', k_task(t.n), 'run', cmsgpack.pack(run)) end

-- Records the question about a tool call. The id nil removes it.
local function set_question(t, call_hash, id)
  local run = load_run(t)
  run.questions[call_hash] = id
  store_run(t, run)
end

-- Discards the outcome that an agent has reported, because it may no longer hold. The agent is asked for a new one.
local function withdraw_report(t)
  local run = load_run(t)
  if not run.needs_report or not run.outcome then return end
  run.outcome = nil
  store_run(t, run)
end

local function has_running_subagent(i)
  for _, subagent in ipairs(redis.call('HVALS', k_subagents(i))) do
    if redis.call('EXISTS', k_inst(subagent)) == 1 then return true end
  end
  return false
end

-- Records that a tool call of session i has ended. Returns whether it has made the report, and ends the run.
-- The first call that ends after a report has made it. Any later call may have changed the work, or failed unseen.
local function end_call(i)
  local t = task_of_run(i)
  local run = t and load_run(t)
  if not run or not run.outcome then return false end
  if not run.has_returned and not is_helper(i, t.n) then
    run.has_returned = true
    store_run(t, run)
    return run.ends_at_report and not has_running_subagent(i) -- it would keep the agent from stopping
  end
  local is_of_helper = not run.has_returned -- the tool cannot refuse it if the client does not name the caller
  if is_of_helper or run.outcome == 'completed' or run.outcome == 'split' then withdraw_report(t) end
  return false
end
