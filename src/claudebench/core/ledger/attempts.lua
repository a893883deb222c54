-- attempts: ends an attempt without a result: the task is released, or becomes a dead letter.
-- uses  ownership queue event

-- Frees a task after a failed attempt; returns false if no attempt is left. A retry delay doubles with each attempt.
-- Without one, the task is free at once, but not for the same instance.
local function free_for_retry(t)
  if t.attempts >= t.max_attempts then return false end
  local delay_ms = t.options.retry_delay_ms
  if delay_ms then
    t.options.run_at_ms = now_ms + math.min(delay_ms * 2 ^ math.max(t.attempts - 1, 0), t.options.retry_delay_max_ms)
  else
    deny_for(t, t.owner)
  end
  free_task(t)
  return true
end

-- Ends an attempt that exceeded its time limit. The task is retried, or becomes a dead letter.
local function exceed_limit(t)
  local previous_owner = t.owner
  local error = string.format('"the attempt exceeded its time limit of %g s"', t.options.timeout_ms / 1000)
  t.dead = not free_for_retry(t)
  if t.dead then finish(t, 'failed', 'error', error) end
  emit(t.dead and 'task.failed' or 'task.released', 't-' .. t.n,
    '{' .. task_fields(t) .. ',"from":"' .. previous_owner .. '","reason":"time limit","error":' .. error .. '}')
end

-- Releases a task without using up an attempt, or with `error` makes it a dead letter. Returns the event's position.
local function release_or_fail(t, why, error)
  local previous_owner = t.owner
  if t.status == 'in_progress' then t.attempts = t.attempts - 1 end
  t.dead = error ~= nil
  if error then finish(t, 'failed', 'error', error) else free_task(t) end
  return emit(error and 'task.failed' or 'task.released', 't-' .. t.n,
    '{' .. task_fields(t) .. ',"from":"' .. previous_owner .. '","reason":"' .. why .. '"'
      .. (error and ',"error":' .. error or '') .. '}')
end

-- Releases a task whose worker stopped without a report. Returns the event's position.
local function lose_task(t, why)
  local LOST_MAX = 10 -- a task that has lost this many workers probably crashes them
  if t.status == 'in_progress' then t.lost = t.lost + 1 end
  local error
  if t.lost >= LOST_MAX then error = '"the task lost its worker ' .. t.lost .. ' times"' end
  return release_or_fail(t, why, error)
end

-- Releases a task at its worker's request. Returns the event's position.
local function give_back(t, why)
  local RELEASES_MAX = 20 -- a task that was released this often probably cannot be done
  if not t.options.placed_ms then t.releases = t.releases + 1 end
  local error
  if t.releases >= RELEASES_MAX then error = '"workers released the task ' .. t.releases .. ' times"' end
  return release_or_fail(t, why, error)
end
