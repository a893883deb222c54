-- append: appends the event of a hook, and returns the notes that the session `actor` has not read yet, oldest first.
--
-- uses  presence sweep agent_sessions path_leases questions event
-- KEYS  unread
-- ARGV  given_ms actor meta type subject payload
-- A reply has at most about NOTES_BYTES of notes; the next hook returns the others. A note on a task is a comment, and
-- returns with the task after a compaction. Any other note becomes part of the session's memory. The first notes can be
-- those of the server, about files that are free now and answers of the user. Returns {position, note, ...}.
local NOTES_BYTES = 6000
local reply, bytes, read = {emit(type, subject, payload)}, 0, 0
if actor == '' then return reply end

for _, text in pairs({describe_free(actor), describe_answers(actor)}) do
  reply[#reply + 1] = '{"by":"","text":' .. text .. '}'
end
for _, note in ipairs(redis.call('LRANGE', k_unread(actor), 0, -1)) do
  bytes = bytes + #note
  if read > 0 and bytes > NOTES_BYTES then break end
  read, reply[#reply + 1] = read + 1, note
  if not string.find(note, '"task":"', 1, true) then add_to_memory(actor, note) end
end
if read > 0 then
  redis.call('LTRIM', k_unread(actor), read, -1)
  reply[1] = emit('session.messages_read', actor, cjson.encode({count = read}))
end
return reply
