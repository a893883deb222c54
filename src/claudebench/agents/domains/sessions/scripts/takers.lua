-- takers: returns whether a live worker would take a task once it is ready.
--
-- uses  clock task wait_reasons
-- ARGV  given_ms n
-- Returns one of `Takers` (task_store.py).
local TAKERS = {next = 'running', queue = 'running', leader = 'running', capacity = 'running', denied = 'running',
  worker_paused = 'paused'}
local t = load_task(n)
return t and TAKERS[explain_ready(t).reason] or 'none'
