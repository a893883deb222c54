-- measure_page: returns the bounds of the log, and how many entries from a position on fit into one reply.
--
-- KEYS  ev evmeta
-- ARGV  after limit
-- Returns {trimmed, id of the newest entry, count}. '' is the start. Entries cost several times as much when they pass
-- through Lua, so they are measured only if the log has more than 1 MiB in payloads above 4 KiB.
local BYTES_MAX, CHUNK = 1048576, 64
local kept = redis.call('HMGET', k_evmeta, 'trimmed', 'largeBytes')
local count = tonumber(kept[2] or 0) > BYTES_MAX and 0 or tonumber(limit)
local bytes, from = 0, after == '' and '-' or after
while count < tonumber(limit) and bytes < BYTES_MAX do
  local chunk = redis.call('XRANGE', k_ev, from, '+', 'COUNT', math.min(CHUNK, limit - count))
  for _, entry in ipairs(chunk) do
    for _, value in ipairs(entry[2]) do bytes = bytes + #value end
  end
  count = count + #chunk
  if #chunk < CHUNK then break end
  from = '(' .. chunk[#chunk][1]
end
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
return {kept[1] or '', newest and newest[1] or '', count}
