-- observe: stores what a session does now, and adds entries to its memory. It keeps the session alive.
--
-- flags  allow-oom
-- uses  clock agent_sessions
-- KEYS  inst session recent alive memory
-- ARGV  given_ms instance state activity kind subject is_calling repository checkout ...
-- `state` is working, idle or '' (unchanged). `is_calling` is 1 while a tool call runs, '' without a hook. Further
-- arguments are entries for the memory, as the fields of a JSON object without its time; an older entry that is equal
-- is replaced.
-- Returns 1, or 0 if the session has ended.
if redis.call('EXISTS', k_session(instance)) == 0 then return 0 end
for at = 10, #ARGV do
  local ending = ARGV[at] .. '}'
  for _, entry in ipairs(redis.call('LRANGE', k_memory(instance), 0, -1)) do
    if string.sub(entry, 0 - #ending) == ending then redis.call('LREM', k_memory(instance), 1, entry) end
  end
  add_to_memory(instance, '{"at":' .. string.format('%d', now_ms) .. ',' .. ending)
end

local old_state, old_activity = unpack(redis.call('HMGET', k_session(instance), 'state', 'activity'))
if state ~= '' and (old_state ~= state or old_activity ~= activity) then
  redis.call('HSET', k_session(instance), 'state', state, 'activity', activity, 'doing', kind, 'subject', subject,
    'since', now_ms)
end
if state ~= '' then redis.call('ZADD', k_recent, 'XX', now_ms, instance) end
local timeout_ms = redis.call('HGET', k_inst(instance), 'deadAfterMs')
if not timeout_ms then return 0 end
redis.call('ZADD', k_alive, 'XX', now_ms + timeout_ms, instance)
if is_calling ~= '' then
  redis.call('HSET', k_session(instance), 'seen', now_ms, 'calling', is_calling)
  set_active(session_of(instance), is_calling == '1', repository, checkout)
end
return 1
