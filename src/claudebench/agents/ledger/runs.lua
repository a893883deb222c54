-- runs: what happens while a worker runs a program for a task. The worker reads it when the program has ended.
-- uses  clock task agent_sessions
-- KEYS  task work

-- Returns the number and epoch of the task for which a worker has started session i or its parent, or nil.
local function started_for(i)
  local session = session_of(i)
  return string.match(redis.call('HGET', k_work(session), 'startedFor') or '', '^(%d+) (%d+)$')
end

-- Returns task n if it is in progress in this epoch, else nil. The epoch '' matches any attempt.
local function running_task(n, epoch)
  local t = n and load_task(n)
  if not t or t.status ~= 'in_progress' then return nil end
  if epoch ~= '' and tonumber(epoch) ~= t.epoch then return nil end
  return t
end

-- Returns what was recorded about a task's current attempt, as {name = {ms, value, is_read}}.
local function read_facts(t)
  local run = redis.call('HGET', k_task(t.n), 'run')
  if not run then return {} end
  local epoch, facts = unpack(cmsgpack.unpack(run))
  return epoch == t.epoch and facts or {}
end

local function write_facts(t, facts) redis.call('HSET', k_task(t.n), 'run', cmsgpack.pack({t.epoch, facts})) end

-- Records a fact about a task's current attempt. The value nil removes it.
local function set_fact(t, name, value)
  local facts = read_facts(t)
  facts[name] = value and {ms = now_ms, value = value}
  write_facts(t, facts)
end
