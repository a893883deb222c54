-- counts: returns the number of tasks with each status.
--
-- KEYS  ls dead
-- ARGV
-- Returns {pending, in_progress, completed, failed, cancelled, dead letters}.
local counts = {}
for _, status in ipairs({'pending', 'in_progress', 'completed', 'failed', 'cancelled'}) do
  counts[#counts + 1] = redis.call('ZCARD', k_ls(status, 'created'))
end
counts[#counts + 1] = redis.call('ZCARD', k_dead)
return counts
