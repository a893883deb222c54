-- rows: returns a range of tasks and the log position at this moment, to compare them with SQL.
--
-- KEYS  task ev evmeta meta
-- ARGV  from limit
-- Returns {position, highest task number, next number to read or 0, n, doc, row, result, error, text, metadata,
-- description, arguments, ...}.
local BYTES_MAX = 1048576
local last, bytes, n = tonumber(redis.call('HGET', k_meta, 'seq') or 0), 0, tonumber(from)
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local reply = {newest and newest[1] or redis.call('HGET', k_evmeta, 'trimmed') or '', last, 0}
local stop = math.min(last, n + limit - 1)
while n <= stop and bytes < BYTES_MAX do
  local fields = redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata', 'description',
    'arguments')
  if fields[1] then
    reply[#reply + 1] = n
    for i = 1, 8 do
      reply[#reply + 1] = fields[i]
      bytes = bytes + (fields[i] and #fields[i] or 0)
    end
  end
  n = n + 1
end
reply[3] = n <= last and n or 0
return reply
