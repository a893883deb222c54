-- retire: removes the oldest finished tasks if they are too old or too many. This appends no event.
--
-- flags  allow-oom
-- uses  clock task transitions expiry task_extension
-- KEYS  finished
-- ARGV  given_ms retain_ms finished_max
-- Returns the number of tasks that were due, at most STEP. Those with an unmerged change or pull request are kept.
local STEP = 25

local total = redis.call('ZCARD', k_finished)
if total == 0 then return 0 end
local expired = may_expire() and redis.call('ZCOUNT', k_finished, '-inf', now_ms - retain_ms) or 0
local surplus = total - finished_max
local count = math.min(STEP, math.max(expired, surplus))
if count <= 0 then return 0 end
local tasks = {}
for _, n in ipairs(redis.call('ZRANGE', k_finished, 0, count - 1)) do
  local t = load_task(n)
  if keeps_finished_task(t) then
    redis.call('ZREM', k_finished, n) -- it is listed again when its change is merged or dropped
  else
    tasks[#tasks + 1] = t
  end
end
if tasks[1] then forget(tasks) end
return count
