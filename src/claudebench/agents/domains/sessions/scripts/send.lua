-- send: sends a message to an agent session. From the agent's user in person, it is an instruction.
--
-- uses  presence sweep session task persons agent_sessions instructions refuse event task_extension
-- KEYS  inst session
-- ARGV  given_ms actor meta to by text is_relayed
-- `text` is a JSON string. Returns {position, n, reader, state of the reader} like comment_task.lua, and the outlook of
-- an instruction on a task. An instance that is no session reads no messages, so only its task gets the text. The
-- message is also a comment on the task of the session, so that the next agent gets it.
local is_session = redis.call('EXISTS', k_inst(to), k_session(to)) == 2
local is_own_word = is_relayed ~= '1'
local t = current_tasks(to)[1]
local instructed = t or worker_task_of(to)
if is_own_word and instructed and may_instruct(instructed) then
  local refusal = refuse_instruction(instructed)
  if refusal then return refusal end
  local position = add_instruction(instructed, by, text)
  return {position, instructed.n, '', '', comment_outlook(instructed)}
end

if not is_session and not t then
  return refuse(NOT_FOUND,
    'no agent ' .. to .. ' is running here, so nobody would read the message; write a comment on a task instead',
    'about', 'agent')
end
local is_instructed = is_session and is_own_word and is_in_person(member_of(to)) and instruct_session(to, by, text)
if is_session and not is_instructed then
  if has_unread_max(to) then
    return refuse(LIMIT, to .. ' has not read its last ' .. UNREAD_MAX .. ' messages;'
      .. ' write this one as a comment on a task', 'reason', 'messages', 'limit', UNREAD_MAX)
  end
  send_message(to, by, t and t.n, text)
end
local position = t and add_comment(t.n, by, text)
  or emit('session.message_written', to, '{"text":' .. text .. ',"to":"' .. to .. '","by":"' .. by .. '"}')
return {position, t and t.n or 0, is_session and to or '',
  is_session and redis.call('HGET', k_session(to), 'state') or '', ''}
