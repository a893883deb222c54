-- attempts: ends an attempt without a result: the task is released, or becomes a dead letter.
-- uses  ownership queue event

-- Ends attempts that failed.
-- Defines free_for_retry(t) -> whether another attempt is left, and exceed_limit(t), for an attempt that took too long.
-- A task with a retry delay waits, twice as long after each attempt. One without is free at once, but not for the same
-- instance.
local function free_for_retry(t)
  if t.attempts >= t.max_attempts then return false end
  local delay_ms = t.options.retry_delay_ms
  if delay_ms then
    t.options.run_at_ms = now_ms + math.min(delay_ms * 2 ^ math.max(t.attempts - 1, 0), t.options.retry_delay_max_ms)
  else deny_for(t, t.owner) end
  free_task(t)
  return true
end

local function exceed_limit(t)
  local former = t.owner
  local error = string.format('"the attempt exceeded its time limit of %g s"', t.options.timeout_ms / 1000)
  t.dead = not free_for_retry(t)
  if t.dead then finish(t, 'failed', 'error', error) end
  emit(t.dead and 'task.failed' or 'task.released', 't-' .. t.n,
    '{' .. task_members(t) .. ',"from":"' .. former .. '","reason":"time limit","error":' .. error .. '}')
end

-- Releases a task without using an attempt, unless this has happened too often.
-- Defines lose_task(t, why), for a worker that stopped without a report, and give_back(t, why), for a worker that
-- releases the task itself. Both append the event and return its position. After LOST_MAX lost workers the task
-- probably crashes them, and after RELEASES_MAX releases nobody can do it: it becomes a dead letter.
local LOST_MAX, RELEASES_MAX = 10, 20
local function release_or_fail(t, why, error)
  local former = t.owner
  if t.status == 'in_progress' then t.attempts = t.attempts - 1 end
  t.dead = error ~= nil
  if error then finish(t, 'failed', 'error', error) else free_task(t) end
  return emit(error and 'task.failed' or 'task.released', 't-' .. t.n,
    '{' .. task_members(t) .. ',"from":"' .. former .. '","reason":"' .. why .. '"'
      .. (error and ',"error":' .. error or '') .. '}')
end

local function lose_task(t, why)
  if t.status == 'in_progress' then t.lost = t.lost + 1 end
  return release_or_fail(t, why, t.lost >= LOST_MAX and '"the task lost its worker ' .. t.lost .. ' times"' or nil)
end

local function give_back(t, why)
  if not t.options.placed_ms then t.releases = t.releases + 1 end
  return release_or_fail(t, why,
    t.releases >= RELEASES_MAX and '"workers released the task ' .. t.releases .. ' times"' or nil)
end
