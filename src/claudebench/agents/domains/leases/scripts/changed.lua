-- changed: reports to a session that a file that it has leased was changed, but not by its tool calls.
--
-- flags  allow-oom
-- uses  agent_sessions path_leases event
-- KEYS  active leased
-- ARGV  given_ms actor meta file
-- The report of a change can be late, so a session whose last call has just ended may have made it. Returns {position},
-- which is '' if nothing was reported.
local LATE_MS = 3000
local session = session_of(actor)
if not redis.call('ZSCORE', k_leased(session), file) then return {''} end
if (redis.call('ZSCORE', k_active, session) or 0) - now_ms > IDLE_MS - LATE_MS then return {''} end
local text = quote_path(file) .. ' was changed, but not by a tool call of yours. Read it again before you change it.'
send_message(session, '', nil, cjson.encode(text))
return {emit_paths('path.changed', session, {file}, {})}
