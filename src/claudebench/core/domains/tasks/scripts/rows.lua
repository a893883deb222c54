-- rows: returns a range of tasks and the log position at this moment, to compare them with SQL.
--
-- KEYS  task ev evmeta meta ls
-- ARGV  from limit
-- Returns {position, highest task number, next number to read or 0, n, doc, row, result, error, text, metadata,
-- description, arguments, ...}.
local BYTES_MAX = 1048576
local last = tonumber(redis.call('HGET', k_meta, 'seq') or 0)
local bytes = 0
local n = tonumber(from)
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local position = newest and newest[1] or redis.call('HGET', k_evmeta, 'trimmed')
local reply = {position or '', last, 0}

-- Returns the next number after n that has a task. Many have none: they were retired, or skipped after a loss.
local function next_task()
  local lowest = last + 1
  for _, status in ipairs({'pending', 'in_progress', 'completed', 'failed', 'cancelled'}) do
    local following = redis.call('ZRANGEBYSCORE', k_ls(status, 'created'), n + 1, '+inf', 'LIMIT', 0, 1)[1]
    lowest = math.min(lowest, tonumber(following or lowest))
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
