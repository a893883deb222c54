-- retire: removes the oldest finished tasks if they are too old or too many. This appends no event.
--
-- flags  allow-oom
-- uses  clock task transitions changes expiry pull_requests
-- KEYS  finished waits
-- ARGV  given_ms retain_ms finished_max
-- Returns the number of tasks that were due, at most STEP. Those with an unmerged change or pull request are kept.
local STEP = 25

-- Returns whether a pull request can be deleted with its tasks. Freeing a dependent would need an event.
local function may_expire_with(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    if not finished(t) or redis.call('EXISTS', k_waits(t.n)) == 1 then return false end
  end
  return p.state == 'unopened' and not has_unmerged_work(p)
end

local total = redis.call('ZCARD', k_finished)
if total == 0 then return 0 end
local expired = may_expire() and redis.call('ZCOUNT', k_finished, '-inf', now_ms - retain_ms) or 0
local surplus = total - finished_max
local count = math.min(STEP, math.max(expired, surplus))
if count <= 0 then return 0 end
local tasks = {}
for _, n in ipairs(redis.call('ZRANGE', k_finished, 0, count - 1)) do
  local t = load_task(n)
  local p = t.options.pull_root and pull_request_of(t)
  if p and may_expire_with(p) then
    forget_pull_request(p)
    p = nil
  end
  if p or has_unmerged_change(t) then
    redis.call('ZREM', k_finished, n) -- it is listed again when its change is merged or dropped
  else
    tasks[#tasks + 1] = t
  end
end
if tasks[1] then forget(tasks) end
return count
