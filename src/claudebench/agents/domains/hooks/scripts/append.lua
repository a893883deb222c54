-- append: appends the event of a hook, and returns the unread messages of the session `actor`, oldest first.
--
-- uses  presence sweep agent_sessions path_leases questions event instructions runs
-- KEYS  unread session
-- ARGV  given_ms actor meta type subject payload
-- A reply has at most about MESSAGE_BYTES; the next hook returns the other messages. A message about a task is also a
-- comment, and returns with the task after a compaction. Any other becomes part of the session's memory. The first can
-- be the server's messages, about files that are free now and answers of the user.
-- While an instruction waits, the messages of others wait behind it; `hook.take_instructions` delivers it.
-- Returns {position, 1 if an instruction waits, 1 if the call ends a worker's run, message, ...}.
local MESSAGE_BYTES = 6000
local reply = {emit(type, subject, payload), 0, 0}
local bytes = 0
local read = 0
if actor == '' then return reply end
if type == 'hook.prompted' then redis.call('HDEL', k_session(actor), 'idleAfter') end

local inbox = redis.call('LRANGE', k_unread(actor), 0, -1)
for _, entry in ipairs(inbox) do
  if is_instruction(entry) then reply[2] = 1 end
end
local is_instructed = reply[2] == 1
local ends_run = type == 'hook.tool_used' and end_call(actor)
if ends_run and not is_instructed then -- no model would read a message, so they stay for the next run
  reply[3] = 1
  return reply
end

for _, text in pairs({describe_free(actor), describe_answers(actor)}) do
  reply[#reply + 1] = '{"by":"","text":' .. text .. '}'
end
if is_instructed then return reply end
for _, message in ipairs(inbox) do
  bytes = bytes + #message
  if read > 0 and bytes > MESSAGE_BYTES then break end
  read = read + 1
  reply[#reply + 1] = message
  if not string.find(message, '"task":"', 1, true) then add_to_memory(actor, message) end
end
if read > 0 then
  redis.call('LTRIM', k_unread(actor), read, -1)
  reply[1] = emit('session.messages_read', actor, cjson.encode({count = read}))
end
return reply
