-- problems: returns what a user has to decide about: failed tasks, open circuits, dead letters and paused workers.
--
-- flags  allow-oom
-- uses  circuit task changes status_facts run_notices wait_reasons unlanded_work
-- KEYS  task ls circuits groups letters alive inst asking destroyed openchanges sigs ready
-- ARGV  given_ms limit
-- Returns {tasks, circuits, groups, pauses, questions, losses, open changes, run notices, unserved}.
-- The open changes are a list of `OpenChangeFacts` (problems.py), as MessagePack.
-- An unserved queue is {member, agent, number of its first task, tasks}.
-- A change is {id, task id, title, state, member}. A task is {n, text, agent, error, attempts,
-- max_attempts, ms since it failed, dead, epoch, member}; its text and its error are JSON that is cut off. A circuit is
-- {name, state, ms until half-open, reason}, a group {name, dead letters}, a pause {instance, reason}, a loss {its age
-- in ms, JSON}. Tasks and losses that are older than FAILED_MS are left out. A question is {n, epoch, member,
-- whether its change has findings, whether it has work that has not landed, text, question (JSON)}; the questions of
-- the oldest tasks come first.
local FAILED_MS = 86400000
local SCANNED_MAX = 200
local TEXT_BYTES = 1000
local INSTANCES_MAX = 1000
local AGENT_QUEUES_MAX = 16
local OPEN_CHANGES_MAX = 1000 -- as many as the review page lists
local tasks = {}
local circuits = {}
local groups = {}

-- Returns the beginning of a task's text (JSON), and the value of one other field.
local function read_task(n, field)
  local text, doc, value = unpack(redis.call('HMGET', k_task(n), 'text', 'doc', field))
  return string.sub(text or string.sub(doc, #'{"text":' + 1), 1, TEXT_BYTES), value or ''
end

local newest = redis.call('ZREVRANGEBYSCORE', k_ls('failed', 'updated'), '+inf', now_ms - FAILED_MS,
  'LIMIT', 0, SCANNED_MAX)
for _, n in ipairs(newest) do
  local t = load_task(n)
  if #tasks == tonumber(limit) then break end
  if now_ms - t.finished_ms < FAILED_MS then
    local text, err = read_task(n, 'error')
    tasks[#tasks + 1] = {t.n, text, t.owner, string.sub(err, 1, TEXT_BYTES), t.attempts, t.max_attempts,
      math.max(now_ms - t.finished_ms, 0), t.dead and 1 or 0, t.epoch, member_in(t.sig)}
  end
end

for _, stored in ipairs(redis.call('HVALS', k_circuits)) do
  local circuit = cmsgpack.unpack(stored)
  if circuit.state ~= 'closed' then
    circuits[#circuits + 1] = {circuit.name, circuit.state, left_ms(circuit), circuit.reason or ''}
  end
end

for _, group in ipairs(redis.call('HKEYS', k_groups)) do
  local count = redis.call('HLEN', k_letters(group))
  if count > 0 then groups[#groups + 1] = {group, count} end
end

local pauses = {}
for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_alive, '(' .. now_ms, '+inf', 'LIMIT', 0, INSTANCES_MAX)) do
  local reason = redis.call('HGET', k_inst(i), 'pause')
  if reason then pauses[#pauses + 1] = {i, reason} end
end

local questions = redis.call('ZRANGE', k_asking, 0, limit - 1)
for at, n in ipairs(questions) do
  local t = load_task(n)
  local c = change_of(t)
  local has_findings = c and c.findings and #c.findings > 0
  local has_work = has_unlanded_work(t) and 1 or 0
  questions[at] = {tonumber(n), t.epoch, member_in(t.sig), has_findings and 1 or 0, has_work, read_task(n, 'result')}
end

local losses = {}
for _, entry in ipairs(redis.call('ZREVRANGE', k_destroyed, 0, limit - 1)) do
  local at_ms, loss = string.match(entry, '^(%d+) (.*)$')
  if now_ms - at_ms < FAILED_MS then losses[#losses + 1] = {math.max(now_ms - at_ms, 0), loss} end
end

local open_changes = redis.call('ZRANGE', k_openchanges, 0, OPEN_CHANGES_MAX - 1)
for at, id in ipairs(open_changes) do
  local c = load_change(id)
  -- An accepted change is counted whatever its task does, and most changes are accepted.
  local is_accepted = is_in_series(c) and accepts_revision(c, c.landed_revision)
  local t = not is_accepted and c.n and load_task(c.n)
  local name = c.n and c.task_id or c.id
  open_changes[at] = {status_facts(c), name, c.subject or c.title, c.member or '', t and t.status or nil}
end

local unserved = {}
local queues_checked = 0
for _, sig in ipairs(redis.call('HKEYS', k_sigs)) do
  if queues_checked == AGENT_QUEUES_MAX then break end
  local first = agent_in(sig) and redis.call('ZRANGE', k_ready(sig), 0, 0)[1]
  if first then
    queues_checked = queues_checked + 1
    if explain_ready(load_task(first)).reason == 'agent' then
      unserved[#unserved + 1] = {member_in(sig), agent_in(sig), tonumber(first), redis.call('ZCARD', k_ready(sig))}
    end
  end
end
return {tasks, circuits, groups, pauses, questions, losses, cmsgpack.pack(open_changes), recent_run_notices(),
  unserved}
