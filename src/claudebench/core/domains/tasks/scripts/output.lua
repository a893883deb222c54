-- output: returns where the output of a task is in the log.
--
-- uses  refuse
-- KEYS  task meta ev
-- ARGV  n
-- Returns {position before the first output, position of the newest event, 1 if more output can follow}. The first
-- position is '' if the task has no output, or is not in the store any more.
if tonumber(n) > tonumber(redis.call('HGET', k_meta, 'seq') or 0) then
  return refuse(NOT_FOUND, 'there is no such task', 'reason', 'unknown', 'about', 'task')
end
local output_after, row = unpack(redis.call('HMGET', k_task(n), 'outputAfter', 'row'))
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local status = row and cmsgpack.unpack(row)[1]
local is_open = status == 'pending' or status == 'in_progress'
return {output_after or '', newest and newest[1] or '', is_open and 1 or 0}
