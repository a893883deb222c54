-- list: returns leased files of active sessions, in any order.
--
-- uses  clock agent_sessions path_leases
-- KEYS  active leased
-- ARGV  given_ms path limit
-- An empty `path` stands for all files. Returns {now_ms, {file, session, ms of the lease, n, text}, ...}, where n is
-- its task.
local reply = {now_ms}
for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_active, '(' .. now_ms, '+inf')) do
  local files = is_active(i) and redis.call('ZRANGE', k_leased(i), 0, -1, 'WITHSCORES') or {}
  local task = nil
  for at = 1, #files, 2 do
    if path == '' or select(2, split_file(files[at])) == path then
      if #reply > tonumber(limit) then return reply end
      task = task or {current_task(i)}
      reply[#reply + 1] = {files[at], i, tonumber(files[at + 1]), unpack(task)}
    end
  end
end
return reply
