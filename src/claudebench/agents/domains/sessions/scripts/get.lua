-- get: returns one session, subagent or worker program with its newest subagents and its memory, also after its end.
--
-- uses  session refuse instructions
-- KEYS  inst session subagents memory unread
-- ARGV  given_ms instance
-- Returns {now_ms, id or '', ms of its start or '', {row, ...}, {entry, ...}, {entry, ...}}: first its own row, see
-- session_row, then the memory and the undelivered instructions that are on no task, both newest first.
local SUBAGENTS_MAX = 20
local id, started_ms = unpack(redis.call('HMGET', k_session(instance), 'id', 'started'))
if redis.call('EXISTS', k_inst(instance), k_session(instance)) == 0 then
  return refuse(NOT_FOUND, 'there is no agent session ' .. instance .. ' here; session.list returns the latest ones')
end
local rows = {session_row(instance)}
local newest = redis.call('HLEN', k_subagents(instance))
for at = math.max(newest - SUBAGENTS_MAX, 0) + 1, newest do rows[#rows + 1] = session_row(instance .. '.' .. at) end
local undelivered = {}
for _, entry in ipairs(redis.call('LRANGE', k_unread(instance), 0, -1)) do
  if is_instruction(entry) and not pointed_task(entry) then table.insert(undelivered, 1, entry) end
end
return {now_ms, id or '', started_ms or '', rows, redis.call('LRANGE', k_memory(instance), 0, -1), undelivered}
