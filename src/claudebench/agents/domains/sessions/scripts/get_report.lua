-- get_report: returns what has happened since a worker started the last program for a task.
-- A fact counts if it is not older than `within_ms`, or if no call has returned it yet: this call may be late.
--
-- flags  allow-oom
-- uses  clock runs
-- KEYS  question
-- ARGV  given_ms member n within_ms
-- Returns {session, report, call that has no approval}, each '' if there is none. The last two are JSON objects.
local t = running_task(n, '')
local facts = t and member_of(t.owner) == member and read_facts(t) or {}
local reply = {'', '', ''}
for name, fact in pairs(facts) do
  if fact.is_read and now_ms - fact.ms > tonumber(within_ms) then facts[name] = nil
  elseif name == 'session' then reply[1] = fact.value
  elseif name == 'report' then reply[2] = fact.value
  else
    local call, state, is_received = unpack(redis.call('HMGET', k_question(fact.value), 'call', 'state', 'isReceived'))
    if call and state ~= 'denied' and not is_received then reply[3] = call end
  end
  fact.is_read = true
end
if next(facts) then write_facts(t, facts) end
return reply
