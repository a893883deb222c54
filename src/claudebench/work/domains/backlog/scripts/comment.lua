-- comment: adds a comment to a task. An agent that works on the task reads it.
--
-- uses  presence sweep task persons agent_sessions instructions refuse task_extension
-- KEYS  session
-- ARGV  given_ms actor meta n by text is_relayed
-- `text` is a JSON string. Returns {position, now_ms, the instruction's number or 0, outlook}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local is_own_word = is_relayed ~= '1'
if is_own_word and may_instruct(t) then
  local refusal = refuse_instruction(t)
  if refusal then return refusal end
  local position, number = add_instruction(t, by, text)
  return {position, now_ms, number, comment_outlook(t)}
end

-- The user's own agent can work on a colleague's task.
local reader = comment_reader(t)
local is_own_agent = is_own_word and is_in_person(member_of(reader)) and redis.call('EXISTS', k_session(reader)) == 1
if is_own_agent then instruct_session(reader, by, text) else send_message(reader, by, t.n, text) end
return {add_comment(n, by, text), now_ms, 0, comment_outlook(t)}
