-- stalled_queues: reports ready tasks that nobody takes.
--
-- uses  clock event task wait_reasons
-- KEYS  sigs ready placed held reserved own stalled offline session
-- ARGV  given_ms actor meta
-- Returns {tasks in stalled queues, events}. A queue is stalled if its first task has been ready for STALLED_MS, and
-- either no live worker has its type and roles, or a suitable worker ignores it. Tasks without type and roles may be
-- waiting for a user, so they lack a worker only if one has died. The scheduler's reservations count as ready.
-- A queue that stays stalled for another STALLED_MS is reported, at most once in AGAIN_MS.
local STALLED_MS = 60000
local AGAIN_MS = 3600000
local QUEUES_CHECKED = 16
local OFFLINE_CHECKED = 100
local AT = string.byte('@')
local CAUSES = {next = 'ignored', leader = 'ignored', no_worker = 'no_worker', session = 'no_worker',
  type = 'no_worker', roles = 'no_worker', member = 'no_worker', agent = 'no_worker'}

-- Returns whether instance i has worked on tasks before, but works on none now. This excludes busy workers, and
-- instances that never claim, such as those that only vote.
local function ignores_tasks(i)
  local reserved = redis.call('ZCARD', k_reserved(i))
  return redis.call('ZCARD', k_held(i)) == reserved and redis.call('ZCARD', k_own(i)) > reserved
end

local function has_lost_worker()
  for _, i in ipairs(redis.call('ZREVRANGE', k_offline, 0, OFFLINE_CHECKED - 1)) do
    if redis.call('EXISTS', k_session(i)) == 0 then return true end
  end
end

-- Returns 'no_worker' or 'ignored' if the wait of this task is a problem, else nil.
local function find_cause(t)
  local facts = t.owner == '' and explain_ready(t) or {reason = 'next', instances = {t.owner}}
  local cause = CAUSES[facts.reason]
  if cause == 'no_worker' then
    if needs_in(t.sig) ~= '' or has_lost_worker() then return cause end
  elseif cause == 'ignored' then
    for _, i in ipairs(facts.instances) do
      if ignores_tasks(i) then return cause end
    end
  end
end

local function report(t, cause)
  local roles = {}
  for role in string.gmatch(needs_in(t.sig), '[^,@]+') do roles[#roles + 1] = cjson.encode(role) end
  local fields = {}
  if string.byte(t.sig) == AT then table.insert(fields, '"type":' .. table.remove(roles, 1)) end
  if member_in(t.sig) ~= '' then table.insert(fields, '"member":"' .. member_in(t.sig) .. '"') end
  if agent_in(t.sig) then table.insert(fields, '"agent":' .. cjson.encode(agent_in(t.sig))) end
  table.insert(fields, '"requires":[' .. table.concat(roles, ',') .. ']')
  table.insert(fields, '"tasks":' .. (redis.call('HGET', k_sigs, t.sig) or 1))
  table.insert(fields, '"waitingMs":' .. (now_ms - t.ready_ms))
  table.insert(fields, '"cause":"' .. cause .. '"')
  emit('queue.stalled', 't-' .. t.n, '{' .. table.concat(fields, ',') .. '}')
end

local first_tasks = {}
local stalled = 0
local events = 0
for at, sig in ipairs(redis.call('HKEYS', k_sigs)) do
  if at > QUEUES_CHECKED then break end
  first_tasks[sig] = load_task(redis.call('ZRANGE', k_ready(sig), 0, 0)[1])
end
for _, n in ipairs(redis.call('ZRANGE', k_placed, 0, 0)) do
  local t = load_task(n)
  first_tasks[t.sig] = t
end
for sig, t in pairs(first_tasks) do
  local cause = now_ms - t.ready_ms >= STALLED_MS and find_cause(t)
  local since = redis.call('GET', k_stalled(sig)) -- when the stall was first seen, or 'reported'
  if cause then stalled = stalled + (redis.call('HGET', k_sigs, sig) or 1) end
  if cause and not since then redis.call('SET', k_stalled(sig), now_ms, 'PX', 2 * STALLED_MS)
  elseif since and since ~= 'reported' then
    if not cause then redis.call('DEL', k_stalled(sig))
    elseif now_ms - since < STALLED_MS then redis.call('PEXPIRE', k_stalled(sig), 2 * STALLED_MS)
    else
      redis.call('SET', k_stalled(sig), 'reported', 'PX', AGAIN_MS)
      report(t, cause)
      events = events + 1
    end
  end
end
return {stalled, events}
