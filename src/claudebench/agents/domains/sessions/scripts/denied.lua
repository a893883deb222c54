-- denied: returns the newest denied calls of the sessions that were active last.
--
-- uses  clock
-- KEYS  recent memory
-- ARGV  given_ms limit
-- Returns {now_ms, instance, entry, ...}; at most `limit` entries of each session, newest first.
local SESSIONS_MAX = 20
local reply = {now_ms}
for _, i in ipairs(redis.call('ZREVRANGE', k_recent, 0, SESSIONS_MAX - 1)) do
  local count = 0
  for _, entry in ipairs(redis.call('LRANGE', k_memory(i), 0, -1)) do
    if count < tonumber(limit) and string.find(entry, '"kind":"denied"', 1, true) then
      reply[#reply + 1] = i
      reply[#reply + 1] = entry
      count = count + 1
    end
  end
end
return reply
