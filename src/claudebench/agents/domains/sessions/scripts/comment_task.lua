-- comment_task: comments on the task n, or on the one that the session works on, or sends it to the session `to`.
--
-- uses  presence sweep session task agent_sessions refuse event
-- KEYS  inst session
-- ARGV  given_ms actor meta n to text
-- `text` is a JSON string. Without `n`, a message to a session is also a comment on its task, so that the next agent
-- gets it. Another session that works on the task reads the text, too.
-- Returns {position, n, reader, state of the reader}; n is 0 if the text is on no task, the reader '' if there is none.
local session = acting_for(actor, n)
if to == session then
  return refuse(CONFLICT, 'you are ' .. to .. ' yourself; leave out `to` to comment on your task')
end
if to ~= '' and redis.call('EXISTS', k_inst(to), k_session(to)) < 2 then
  return refuse(NOT_FOUND, 'no agent ' .. to
    .. ' is running here, so nobody would read the message; to leave it for the next agent,'
    .. ' write it on a task with `id`')
end
if to ~= '' and has_unread_max(to) then
  return refuse(LIMIT, to .. ' has not read its last ' .. UNREAD_MAX .. ' messages; write this one on a task with `id`',
    'reason', 'messages', 'limit', UNREAD_MAX)
end
local t, refusal
if n == '' and to ~= '' then t = current_tasks(to)[1]
elseif n ~= '' or current_tasks(session)[1] then t, refusal = choose(session, n) end
if refusal then return refusal end

local reader = to
if to == '' and t then reader = comment_reader(t) or '' end
if not send_message(reader, session, t and t.n, text) then reader = '' end
remember(session, 'written', to == '' and text or '"to ' .. to .. ': ' .. string.sub(text, 2))
local position
if t then
  position = add_comment(t.n, session, text)
else
  local recipient = to ~= '' and ',"to":"' .. to .. '"' or ''
  position = emit('session.message_written', session, '{"text":' .. text .. recipient .. '}')
end
return {position, t and t.n or 0, reader, reader ~= '' and redis.call('HGET', k_session(reader), 'state') or ''}
