-- explain: finds the reason why a task does not run, or who has it.
--
-- uses  clock task changes status_facts wait_reasons refuse pull_requests issues unlanded_work
-- KEYS  task alive inst
-- ARGV  given_ms n
-- Returns {a `TaskReason` (explanation.py), the task's pull request or ''}, as MessagePack.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'the task does not exist, or finished long ago', 'about', 'task') end

local function describe_owner(reason)
  local until_ms = tonumber(redis.call('ZSCORE', k_alive, t.owner) or 0)
  local seen_ms = until_ms - (redis.call('HGET', k_inst(t.owner), 'deadAfterMs') or 0)
  local holder = {reason = reason, instances = {t.owner}, since_ms = t.ready_ms,
    seen_ms = until_ms > now_ms and seen_ms or nil,
    until_ms = until_ms, is_placed = t.options.placed_ms ~= nil}
  if t.lease_ms > 0 then
    holder.until_ms = t.lease_ms
    holder.ending = 'lease'
  end
  local limit_ms = t.options.limit_ms
  local lease_ends_first = limit_ms and holder.ending and t.lease_ms < limit_ms
  if limit_ms and not lease_ends_first then
    holder.until_ms = limit_ms
    holder.ending = 'time limit'
  end
  local c = change_of(t)
  if c and c.epoch == t.epoch then
    holder.change = status_facts(c)
    holder.change.reason = c.reason
  end
  return holder
end

-- Lists the open direct dependencies, and the indirect ones that block the task.
local function describe_dependencies()
  local open = {}
  local reason = 'merge'
  local awaited = {}
  local direct = waits_for(n, unpack(redis.call('HMGET', k_task(n), 'row', 'deps')))
  for at, number in ipairs(with_dependencies(direct)) do
    local dependency = load_task(number)
    local status = dependency and dependency.status or 'deleted'
    local is_blocking = blocks(status) or status == 'deleted'
    local is_direct = at <= t.waiting
    local p = is_direct and status == 'completed' and active_pull_request_of(dependency)
    if p then
      status = 'not_merged'
      awaited[#awaited + 1] = {p.task_id, p.url}
    elseif is_direct and reason == 'merge' then
      reason = 'dependencies'
    end
    if is_blocking then reason = 'blocked' end
    if is_blocking or is_direct then open[#open + 1] = {number, status} end
  end
  return {reason = reason, dependencies = open, awaited = awaited}
end

local facts
if finished(t) then
  facts = {reason = t.dead and 'dead_letter' or t.status, instances = {t.owner},
    since_ms = t.finished_ms}
elseif t.status == 'in_progress' then facts = describe_owner('in_progress')
elseif t.owner ~= '' then facts = describe_owner('reserved')
elseif t.options.is_asking then
  facts = {reason = 'asking', question = redis.call('HGET', k_task(n), 'result'), has_work = has_unlanded_work(t)}
elseif t.waiting > 0 then facts = describe_dependencies()
elseif t.options.run_at_ms then facts = {reason = 'delayed', until_ms = t.options.run_at_ms}
else facts = explain_ready(t) end
facts.status = t.status
facts.now_ms = now_ms
facts.required = needs_in(t.sig)
facts.agent = agent_in(t.sig)
facts.attempts = t.attempts
facts.member = member_in(t.sig)
local issue = issue_of(t)
facts.issue = issue and describe_issue(issue) or nil
local p = pull_request_of(t)
return {cmsgpack.pack(facts), p and pack_pull_request(p) or ''}
