-- heartbeat: renews or ends the lease of a series' executor.
--
-- flags  allow-oom
-- uses  presence clock persons series executors event
-- ARGV  given_ms actor meta series_name id clone target lease_ms
-- Returns {position, the user's name, the clone of that user's newest executor}.
local EXECUTORS_MAX = 100

local s = load_series(series_name)
local refusal = refuse_series(s)
if refusal then return refusal end

local caller = {id = id, member = calling_member(), clone = clone, until_ms = now_ms + lease_ms}
local executors = {} -- oldest first
local is_known = false
for _, executor in ipairs(s.executors or {}) do
  if executor.id == id and executor.member == caller.member then
    is_known = true
    executors[#executors + 1] = caller
  elseif executor.until_ms > now_ms then
    executors[#executors + 1] = executor
  end
end
if not is_known then executors[#executors + 1] = caller end
if #executors > EXECUTORS_MAX then table.remove(executors, 1) end
s.executors = executors
s.target = target
store_series(s)
local newest = find_executor(s, caller.member) or caller
return {last_position(), person(caller.member), newest.clone, is_repeatable = true}
