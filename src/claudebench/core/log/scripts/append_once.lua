-- append_once: appends an event unless an earlier attempt has appended it.
--
-- A writer is one connection of one process, and a connection keeps the order of its commands. So if the highest number
-- of a writer reached the store, all its lower numbers did.
--
-- uses  presence sweep event
-- KEYS  sent
-- ARGV  given_ms actor meta type subject payload writer number earlier_writer earlier_number
-- Returns {position}, or {''} if the earlier attempt had appended it.
local written = earlier_writer ~= ''
  and tonumber(redis.call('GET', k_sent(earlier_writer)) or 0) >= tonumber(earlier_number)
redis.call('SET', k_sent(writer), number, 'EX', 86400)
if written then return {''} end
return {emit(type, subject, payload)}
