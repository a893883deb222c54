-- stalled_queues: reports ready tasks that nobody takes.
--
-- uses  clock event task wait_reasons
-- KEYS  sigs ready placed held reserved own stalled offline session
-- ARGV  given_ms actor meta
-- Returns {tasks in stalled queues, events}. A queue is stalled if its first task has been ready for STALLED_MS,
-- and no live worker has its type or roles, or one ignores it: it can take the task, has taken some before, and works
-- on none. Busy workers, agent sessions, and instances that only vote are no fault. Tasks without type and roles can
-- wait for a person, unless a worker has died. Tasks that the scheduler reserves are ready. A queue is reported once in
-- AGAIN_MS, if it was stalled for STALLED_MS.
local STALLED_MS, AGAIN_MS, QUEUES_CHECKED, OFFLINE_CHECKED, AT = 60000, 3600000, 16, 100, string.byte('@')
local CAUSES = {next = 'ignored', leader = 'ignored', no_worker = 'no_worker', session = 'no_worker',
  type = 'no_worker', roles = 'no_worker', member = 'no_worker'}
local function ignores_tasks(i)
  local reserved = redis.call('ZCARD', k_reserved(i))
  return redis.call('ZCARD', k_held(i)) == reserved and redis.call('ZCARD', k_own(i)) > reserved
end
local function has_lost_worker()
  for _, i in ipairs(redis.call('ZREVRANGE', k_offline, 0, OFFLINE_CHECKED - 1)) do
    if redis.call('EXISTS', k_session(i)) == 0 then return true end
  end
end
local function find_cause(t)
  local found = t.owner == '' and explain_ready(t) or {reason = 'next', instances = {t.owner}}
  local cause = CAUSES[found.reason]
  if cause == 'no_worker' then return (needs_in(t.sig) ~= '' or has_lost_worker()) and cause end
  for _, i in ipairs(cause and found.instances or {}) do
    if ignores_tasks(i) then return cause end
  end
end
local function report(t, cause)
  local roles = {}
  for role in string.gmatch(needs_in(t.sig), '[^,@]+') do roles[#roles + 1] = cjson.encode(role) end
  local task_type = string.byte(t.sig) == AT and '"type":' .. table.remove(roles, 1) .. ',' or ''
  local member = member_in(t.sig) ~= '' and '"member":"' .. member_in(t.sig) .. '",' or ''
  emit('queue.stalled', 't-' .. t.n, '{' .. task_type .. member .. '"requires":[' .. table.concat(roles, ',')
    .. '],"tasks":' .. (redis.call('HGET', k_sigs, t.sig) or 1) .. ',"waitingMs":'
      .. now_ms - t.ready_ms .. ',"cause":"' .. cause .. '"}')
end
local firsts, stalled, events = {}, 0, 0
for at, sig in ipairs(redis.call('HKEYS', k_sigs)) do
  if at > QUEUES_CHECKED then break end
  firsts[sig] = load_task(redis.call('ZRANGE', k_ready(sig), 0, 0)[1])
end
for _, n in ipairs(redis.call('ZRANGE', k_placed, 0, 0)) do
  local t = load_task(n)
  firsts[t.sig] = t
end
for sig, t in pairs(firsts) do
  local cause = now_ms - t.ready_ms >= STALLED_MS and find_cause(t)
  local since = redis.call('GET', k_stalled(sig))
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
