-- explain: finds the reason why a task does not run, or who has it.
--
-- uses  clock task wait_reasons refuse
-- KEYS  task alive inst
-- ARGV  given_ms n
-- Returns a `TaskReason` (explanation.py) as MessagePack.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'the task does not exist, or finished long ago') end

local function describe_owner(reason)
  local until_ms = tonumber(redis.call('ZSCORE', k_alive, t.owner) or 0)
  local seen_ms = until_ms - (redis.call('HGET', k_inst(t.owner), 'deadAfterMs') or 0)
  local holder = {reason = reason, instances = {t.owner}, since_ms = t.ready_ms,
    seen_ms = until_ms > now_ms and seen_ms or nil,
    until_ms = until_ms, is_placed = t.options.placed_ms ~= nil}
  if t.lease_ms > 0 then holder.until_ms, holder.ending = t.lease_ms, 'lease' end
  local limit_ms = t.options.limit_ms
  if limit_ms and not (holder.ending and t.lease_ms < limit_ms) then
    holder.until_ms, holder.ending = limit_ms, 'time limit'
  end
  return holder
end

local function describe_dependencies()
  local open, reason = {}, 'dependencies'
  for at, each in ipairs(with_dependencies(waits_for(n, unpack(redis.call('HMGET', k_task(n), 'row', 'deps'))))) do
    local dependency = load_task(each)
    local status = dependency and dependency.status or 'deleted'
    local is_blocking = blocks(status) or status == 'deleted'
    if is_blocking then reason = 'blocked' end
    if is_blocking or at <= t.waiting then open[#open + 1] = {each, status} end -- of indirect ones only the causes
  end
  return {reason = reason, dependencies = open}
end

local found
if finished(t) then
  found = {reason = t.dead and 'dead_letter' or t.status, instances = {t.owner},
    since_ms = t.finished_ms}
elseif t.status == 'in_progress' then found = describe_owner('in_progress')
elseif t.owner ~= '' then found = describe_owner('reserved')
elseif t.options.is_asking then found = {reason = 'asking', question = redis.call('HGET', k_task(n), 'result')}
elseif t.waiting > 0 then found = describe_dependencies()
elseif t.options.run_at_ms then found = {reason = 'delayed', until_ms = t.options.run_at_ms}
else found = explain_ready(t) end
found.status, found.now_ms, found.required, found.attempts = t.status, now_ms, needs_in(t.sig), t.attempts
found.member = member_in(t.sig)
return cmsgpack.pack(found)
