-- issue_withdraw: records that an issue is no longer wanted, and cancels its task. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep issues issue_tasks changes ownership reopening agent_sessions refuse event
-- KEYS  task dependents
-- ARGV  given_ms actor meta repository number state updated_at cancels
-- `updated_at` is '' for a deleted issue. Returns {position, `IssueUpdate` as MessagePack}.
local REASONS = {closed = 'was closed', unlabelled = 'has lost its label', deleted = 'was deleted or moved'}

local function cancel(t, issue)
  local reason = cjson.encode('issue ' .. issue.reference .. ' ' .. REASONS[state])
  if finished(t) then reopen(t) end -- in a task's history, one end never follows another
  send_message(reader_of(t), '', nil, '"Your task t-' .. t.n .. ' was cancelled. Stop working on it."')
  finish(t, 'cancelled', 'error', reason)
  emit('task.cancelled', 't-' .. t.n, '{' .. task_fields(t) .. ',"error":' .. reason .. '}')
  table.insert(issue.cancelled, {n = t.n, epoch = t.epoch})
end

local function has_merged_work(issue)
  for _, n in ipairs(with_parts(issue.n)) do
    local c = change_of(load_task(n))
    if c and c.merged_revision > 0 then return true end
  end
  return false
end

local function cancel_with_parts(issue)
  local top = load_task(issue.n)
  if cancels == 'nothing' or not top or top.status == 'cancelled' then return end
  if state == 'closed' and has_merged_work(issue) then return end -- that work has closed the issue
  for _, n in ipairs(with_parts(issue.n)) do
    local t = load_task(n)
    local is_kept = t.status == 'cancelled' or (t.status == 'completed' and cancels ~= 'all')
    if not is_kept then cancel(t, issue) end
  end
end

-- As on the forge, a closed issue blocks no other issue.
local function free_dependent_issues(issue)
  for _, n in ipairs(redis.call('ZRANGE', k_dependents(issue.n), 0, -1)) do
    if redis.call('HEXISTS', k_task(n), 'issue') == 1 then remove_dependency(load_task(n), issue.n) end
  end
end

local issue = load_issue(issue_key(repository, number))
if not issue then return refuse(NOT_FOUND, 'this issue was not imported') end
local refusal = refuse_other(issue.member, 't-' .. issue.n)
if refusal then return refusal end
local seen_at = tonumber(updated_at) or issue.updated_at
local needs_no_label = state == 'unlabelled' and issue.is_pinned
if issue.state == state or seen_at < issue.updated_at or needs_no_label then return report_issue(issue, 'unchanged') end

local cancelled_before = #issue.cancelled
if issue.state == 'open' then cancel_with_parts(issue) end
if state ~= 'unlabelled' and fate(issue.n) == 'cancelled' then free_dependent_issues(issue) end
issue.state = state
issue.updated_at = seen_at
store_issue(issue)
emit_issue(issue, 'withdrawn')
return report_issue(issue, #issue.cancelled > cancelled_before and 'cancelled' or 'unchanged')
