-- set_report: stores how the program of a worker wants its task to end. The task does not change.
--
-- flags  allow-oom
-- uses  runs new_task refuse
-- ARGV  given_ms member session n epoch outcome report
-- With `session`, it is the task for which a worker has started this session, and `n` is '' or the same. Without it,
-- `epoch` can be ''. `report` is JSON. Returns the number of the task, 0 if no worker has started the session.
if session ~= '' then
  local task_n, task_epoch = started_for(session)
  if not task_n then return 0 end
  if n ~= '' and n ~= task_n then return refuse(CONFLICT, 'your only task is t-' .. task_n .. '; leave out `id`') end
  n = task_n
  epoch = task_epoch
end
local t = running_task(n, epoch)
if not t then return refuse(STALE, 'the task t-' .. n .. ' has ended or was taken from your worker; stop now') end
if member_of(t.owner) ~= member then return refuse(UNAUTHORIZED, 'a worker of another user has t-' .. n) end
local refusal = outcome == 'split' and refuse_split(t)
if refusal then return refusal end
set_fact(t, 'report', report)
return t.n
