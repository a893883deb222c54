-- list: returns the sessions of a workspace, the latest active ones first, each with its running subagents.
--
-- uses  session
-- KEYS  recent subagents
-- ARGV  given_ms limit
-- Returns {now_ms, row, ...}, see session_row. Sessions that ended more than ENDED_MS ago are left out.
local SCANNED_MAX = 500
local SUBAGENTS_MAX = 20
local ENDED_MS = 600000
local ENDED = 9 -- position of the end time in a session_row
local reply = {now_ms}
for _, i in ipairs(redis.call('ZREVRANGE', k_recent, 0, SCANNED_MAX - 1)) do
  if #reply > tonumber(limit) then break end
  local row = session_row(i)
  if row[ENDED] == '' or now_ms - row[ENDED] < ENDED_MS then reply[#reply + 1] = row end
  local newest = redis.call('HLEN', k_subagents(i))
  for at = math.max(newest - SUBAGENTS_MAX, 0) + 1, newest do
    local subagent = session_row(i .. '.' .. at)
    if subagent[ENDED] == '' then reply[#reply + 1] = subagent end
  end
end
return reply
