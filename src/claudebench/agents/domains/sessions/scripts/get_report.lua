-- get_report: returns what has happened since a worker began the latest run for a task.
--
-- uses  runs
-- KEYS  question
-- ARGV  given_ms member n
-- Returns {session, report, call that has no approval, 1 if the agent was asked for its report, {refused call, ...}}.
-- The first three are '' if there is none. The report and the call without an approval are JSON objects.
local t = running_task(n, '')
if not t or member_of(t.owner) ~= member then return {'', '', '', 0, {}} end
local run = load_run(t)
local unapproved = ''
for _, id in pairs(run.questions) do
  local call, state, is_received = unpack(redis.call('HMGET', k_question(id), 'call', 'state', 'isReceived'))
  if call and state ~= 'denied' and not is_received then unapproved = call end
end
local fields = {run.outcome and '"outcome":"' .. run.outcome .. '"' or nil}
for name, text in pairs(run.texts) do
  if text ~= '' then fields[#fields + 1] = '"' .. name .. '":' .. text end
end
local report = '{' .. table.concat(fields, ',') .. '}'
return {run.session or '', report, unapproved, run.asked.idle and 1 or 0, run.refused}
