-- set_report: stores how the program of a worker wants its task to end. The task does not change.
--
-- flags  allow-oom
-- uses  runs new_task refuse
-- ARGV  given_ms member session n epoch is_named outcome summary commit_message note reply parts
-- `session` is the caller's, or ''. If `is_named` is 1, the task is `n`, and `epoch` can be ''. Otherwise it is the
-- task for which a worker has started the session, and `n` is '' or the same. The last five are JSON or ''.
-- A commit message, a note or a reply that is '' keeps its value from an earlier report of the run.
-- Returns the number of the task, 0 if no worker has started the session.
if is_named == '' then
  local task_n, task_epoch = started_for(session)
  if not task_n then return 0 end
  if n ~= '' and n ~= task_n then return refuse(CONFLICT, 'your only task is t-' .. task_n .. '; leave out `id`') end
  n = task_n
  epoch = task_epoch
end
local t = running_task(n, epoch)
if not t then return refuse(STALE, 'the task t-' .. n .. ' has ended or was taken from your worker; stop now') end
if member_of(t.owner) ~= member then return refuse(UNAUTHORIZED, 'a worker of another user has t-' .. n) end
if session ~= '' and is_helper(session, n) then
  return refuse(CONFLICT, 'only the agent that started you can finish t-' .. n .. '; answer it with your result')
end
local refusal = outcome == 'split' and refuse_split(t)
if refusal then return refusal end
local run = load_run(t)
run.texts.summary = summary
run.texts.parts = parts
for name, text in pairs({commitMessage = commit_message, note = note, reply = reply}) do
  if text ~= '' then run.texts[name] = text end
end
run.outcome = outcome
run.has_returned = nil
store_run(t, run)
return t.n
