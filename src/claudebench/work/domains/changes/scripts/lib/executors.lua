-- executors: the processes that carry out the users' decisions about a series. heartbeat.lua keeps their list.
-- uses  clock

-- Returns the member's executor that has started last and is alive, or nil.
local function find_executor(s, member)
  local newest = nil
  for _, executor in ipairs(s.executors or {}) do
    if executor.member == member and executor.until_ms > now_ms then newest = executor end
  end
  return newest
end
