-- get: returns one session, subagent or worker program with its newest subagents and its memory, also after its end.
--
-- uses  session refuse
-- KEYS  inst session subagents memory
-- ARGV  given_ms instance
-- Returns {now_ms, id or '', ms of its start or '', {row, ...}, {entry, ...}}: first its own row, see session_row, and
-- the memory newest first.
local SUBAGENTS_MAX = 20
local id, started_ms = unpack(redis.call('HMGET', k_session(instance), 'id', 'started'))
if redis.call('EXISTS', k_inst(instance), k_session(instance)) == 0 then
  return refuse(NOT_FOUND, 'there is no agent session ' .. instance .. ' here; session.list returns the latest ones')
end
local rows = {session_row(instance)}
local newest = redis.call('HLEN', k_subagents(instance))
for at = math.max(newest - SUBAGENTS_MAX, 0) + 1, newest do rows[#rows + 1] = session_row(instance .. '.' .. at) end
return {now_ms, id or '', started_ms or '', rows, redis.call('LRANGE', k_memory(instance), 0, -1)}
