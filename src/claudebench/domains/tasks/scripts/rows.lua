-- rows: returns a range of tasks and the log position at this moment, to compare them with SQL.
--
-- KEYS  task ev evmeta meta ls
-- ARGV  from limit
-- Returns {position, highest task number, next number to read or 0, n, doc, row, result, error, text, metadata,
-- description, arguments, ...}.
local BYTES_MAX = 1048576
local last, bytes, n = tonumber(redis.call('HGET', k_meta, 'seq') or 0), 0, tonumber(from)
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local reply = {newest and newest[1] or redis.call('HGET', k_evmeta, 'trimmed') or '', last, 0}
local function next_task() -- many numbers have no task: it was retired, or they were skipped after a loss
  local lowest = last + 1
  for _, status in ipairs({'pending', 'in_progress', 'completed', 'failed', 'cancelled'}) do
    local found = redis.call('ZRANGEBYSCORE', k_ls(status, 'created'), n + 1, '+inf', 'LIMIT', 0, 1)[1]
    lowest = math.min(lowest, tonumber(found or lowest))
  end
  return lowest
end

for _ = 1, tonumber(limit) do
  if n > last or bytes >= BYTES_MAX then break end
  local fields = redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata', 'description',
    'arguments')
  if fields[1] then
    reply[#reply + 1] = n
    for i = 1, 8 do
      reply[#reply + 1] = fields[i]
      bytes = bytes + (fields[i] and #fields[i] or 0)
    end
  end
  n = fields[1] and n + 1 or next_task()
end
reply[3] = n <= last and n or 0
return reply
