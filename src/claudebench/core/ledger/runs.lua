-- runs: what happens while a worker runs a program for a task. The worker reads it when the program has ended.
-- uses  clock task agent_sessions
-- KEYS  task work
--
-- Defines started_for(i) -> n, epoch: the task for which a worker has started the session i or its parent, or nil;
-- running_task(n, epoch) -> t, unless that attempt has ended; read_facts(t) -> {name = {ms, value, is_read}} of the
-- current attempt; write_facts(t, facts); and set_fact(t, name, value), where nil removes the fact.
local function started_for(i)
  local session = session_of(i)
  return string.match(redis.call('HGET', k_work(session), 'startedFor') or '', '^(%d+) (%d+)$')
end

local function running_task(n, epoch)
  local t = n and load_task(n)
  return t and t.status == 'in_progress' and (epoch == '' or tonumber(epoch) == t.epoch) and t or nil
end

local function read_facts(t)
  local run = redis.call('HGET', k_task(t.n), 'run')
  local epoch, facts = unpack(run and cmsgpack.unpack(run) or {})
  return epoch == t.epoch and facts or {}
end

local function write_facts(t, facts) redis.call('HSET', k_task(t.n), 'run', cmsgpack.pack({t.epoch, facts})) end

local function set_fact(t, name, value)
  local facts = read_facts(t)
  facts[name] = value and {ms = now_ms, value = value}
  write_facts(t, facts)
end
