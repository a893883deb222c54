-- rows: returns all instances and the log position at this moment, to compare them with SQL.
--
-- KEYS  alive offline inst ev evmeta
-- ARGV  limit
-- Returns {position, i, incarnation, doc, offline since or '', ...}.
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local position = newest and newest[1] or redis.call('HGET', k_evmeta, 'trimmed')
local reply = {position or ''}
local seen = {}
for _, index in ipairs({k_alive, k_offline}) do
  for _, i in ipairs(redis.call('ZRANGE', index, 0, limit - 1)) do
    local incarnation, doc, offline = unpack(redis.call('HMGET', k_inst(i), 'incarnation', 'doc', 'offline'))
    if doc and not seen[i] then
      seen[i] = true
      for _, value in ipairs({i, incarnation, doc, offline or ''}) do reply[#reply + 1] = value end
    end
  end
end
return reply
