-- comment: adds a comment to a task. An agent that works on the task reads it.
--
-- uses  presence sweep task agent_sessions refuse
-- ARGV  given_ms actor meta n by text
-- `text` is a JSON string. Returns {position, now_ms}.
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
send_message(comment_reader(t), by, t.n, text)
return {add_comment(n, by, text), now_ms}
