-- measure_page: returns the bounds of the log, and how many entries from a position on fit into one reply.
--
-- KEYS  ev evmeta
-- ARGV  after limit
-- Returns {trimmed, id of the newest entry, count}. '' is the start. Entries cost several times as much when they pass
-- through Lua, so they are measured only if the log has more than 1 MiB in payloads above 4 KiB.
local BYTES_MAX = 1048576
local CHUNK = 64 -- entries in one read
local trimmed, large_bytes = unpack(redis.call('HMGET', k_evmeta, 'trimmed', 'largeBytes'))
local must_measure = tonumber(large_bytes or 0) > BYTES_MAX
local count = must_measure and 0 or tonumber(limit)
local bytes = 0
local from = after == '' and '-' or after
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
return {trimmed or '', newest and newest[1] or '', count}
