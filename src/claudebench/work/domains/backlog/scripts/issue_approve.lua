-- issue_approve: gives a task the outsider's text that its user has read.
--
-- uses  presence sweep task issue_tasks reopening refuse
-- KEYS  task
-- ARGV  given_ms actor meta n digest by
-- Returns {position, `IssueUpdate` as MessagePack}.
local packed = redis.call('HGET', k_task(n), 'unapproved')
if not packed then return refuse(NOT_FOUND, 't-' .. n .. ' has no text that waits for your approval') end
local text = cmsgpack.unpack(packed)
local t = load_task(n)
if refuse_task(t) then return refuse_task(t) end
if text.digest ~= digest then
  return refuse(CONFLICT, 'the issue has changed since you read it; read it again', 'reason', 'digest')
end
local issue = issue_of(t)
if issue.state ~= 'open' then
  return refuse(CONFLICT, 'the issue is ' .. issue.state .. '; to take it: claudebench task import ' .. issue.url)
end

local was_declined = t.options.needs_approval and finished(t)
if was_declined then reopen(t) end
accept_text(issue, text, by)
store_issue(issue)
emit_issue(issue, 'approved')
return report_issue(issue, 'edited')
