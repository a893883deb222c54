-- changed_files: returns the files that a session and its subagents have leased for a task that is to be completed.
--
-- flags  allow-oom
-- uses  clock session
-- KEYS  task leased authors
-- ARGV  given_ms actor n
-- Returns {n, 1 for the first call in this attempt, {file, ms since the start of its lease}, ...}, or {0, 0} if the
-- session does not work on the task or has no files.
local holder = acting_for(actor, n)
local session = session_of(actor)
local t = choose(holder, n)
if not t or t.owner ~= holder or t.status ~= 'in_progress' then return {0, 0} end
local reply = {t.n, 0}
local leased = redis.call('ZRANGE', k_leased(session), 0, -1, 'WITHSCORES')
for at = 1, #leased, 2 do reply[#reply + 1] = {leased[at], now_ms - leased[at + 1]} end
for _, ended in ipairs(redis.call('ZREVRANGEBYSCORE', k_authors, '+inf', string.format('(%d', t.ready_ms))) do
  local began_ms, file, i = string.match(ended, '^(%d+)%z(.*)%z(.*)$')
  if i == session then reply[#reply + 1] = {file, now_ms - began_ms} end
end
if not reply[3] then return {0, 0} end
reply[2] = redis.call('HGET', k_task(t.n), 'inspected') == tostring(t.epoch) and 0 or 1
redis.call('HSET', k_task(t.n), 'inspected', t.epoch)
return reply
