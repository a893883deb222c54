-- recall: returns what a session works on, what it worked on last, and its memory.
-- With `n`, a worker has started the session for this task, and the session gets the comments on it.
--
-- uses  clock session
-- KEYS  sigs memory work unwatched
-- ARGV  given_ms instance n
-- Returns {free tasks, {n, doc, row, result, error, text, metadata, comments, ...}, memory}. Without a task in
-- progress, the list has the task that the session worked on last, if it is not finished.
if n ~= '' then
  join_run(instance, n)
else -- the user can have resumed a worker's conversation
  redis.call('HDEL', k_work(instance), 'startedFor')
  redis.call('ZREM', k_unwatched, instance)
end
local tasks = current_tasks(instance)
local held = {}
if not tasks[1] then
  local last = load_task(redis.call('HGET', k_work(instance), 'task') or 0)
  tasks = last and not finished(last) and {last} or {}
end
for _, t in ipairs(tasks) do
  held[#held + 1] = t.n
  for _, value in ipairs(stored(t.n)) do held[#held + 1] = value end
  held[#held + 1] = t.options.is_asking and {} or comments_for(t.n, instance) -- its user reads a question first
end
local limits = capabilities(instance)
local free = 0
for _, sig in ipairs(limits and redis.call('HKEYS', k_sigs) or {}) do
  if covers(limits, sig) then free = free + redis.call('HGET', k_sigs, sig) end
end
return {free, held, redis.call('LRANGE', k_memory(instance), 0, -1)}
