-- send: sends a user's message to an agent session.
--
-- uses  presence sweep session task agent_sessions refuse event
-- KEYS  inst session
-- ARGV  given_ms actor meta to by text
-- `text` is a JSON string. Returns {position, n, reader, state of the reader} like comment_task.lua. An instance that
-- is no session reads no messages, so only its task gets the text. The message is also a comment on the task of the
-- session, so that the next agent gets it.
local is_session = redis.call('EXISTS', k_inst(to), k_session(to)) == 2
local t = current_tasks(to)[1]
if not is_session and not t then
  return refuse(NOT_FOUND,
    'no agent ' .. to .. ' is running here, so nobody would read the message; write a comment on a task instead')
end
if is_session and has_unread_max(to) then
  return refuse(LIMIT, to .. ' has not read its last ' .. UNREAD_MAX .. ' messages;'
    .. ' write this one as a comment on a task', 'reason', 'messages', 'limit', UNREAD_MAX)
end
if is_session then send_message(to, by, t and t.n, text) end
local position = t and add_comment(t.n, by, text)
  or emit('session.message_written', to, '{"text":' .. text .. ',"to":"' .. to .. '","by":"' .. by .. '"}')
return {position, t and t.n or 0, is_session and to or '',
  is_session and redis.call('HGET', k_session(to), 'state') or ''}
