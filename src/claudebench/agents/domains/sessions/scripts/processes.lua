-- processes: stores or deletes the process of a session, or returns the processes of all sessions on a host.
--
-- flags  allow-oom
-- KEYS  processes
-- ARGV  host session value is_deleted
-- A process is only deleted if it is still the session's process.
-- Returns {session, value, ...} for an empty `session`, else nothing.
local PROCESSES_MAX = 1000
if session == '' then return redis.call('HGETALL', k_processes(host)) end
local current = redis.call('HGET', k_processes(host), session)
if is_deleted == '1' then
  if current == value then redis.call('HDEL', k_processes(host), session) end
elseif current or redis.call('HLEN', k_processes(host)) < PROCESSES_MAX then
  redis.call('HSET', k_processes(host), session, value)
end
return {}
