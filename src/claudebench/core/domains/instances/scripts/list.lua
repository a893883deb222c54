-- list: returns the registered instances, then those that went offline in the last 24 hours.
--
-- uses  clock
-- KEYS  alive offline inst held
-- ARGV  given_ms limit
-- Returns {now_ms, i, deadline_ms, held, doc, incarnation, deadAfterMs, ...}; the deadline of an offline instance is 0.
-- It returns at most `limit` instances, and stops after PAGE_BYTES.
local PAGE_BYTES = 1048576
local reply = {now_ms}
local bytes = 0
local listed = 0
local function is_full() return listed >= tonumber(limit) or bytes >= PAGE_BYTES end

-- Adds the live or the offline instances of an index to the reply. An instance can be in both indexes for a moment.
local function add(index, is_alive)
  for _, i in ipairs(redis.call('ZRANGE', index, 0, limit - 1)) do
    local record = redis.call('HMGET', k_inst(i), 'doc', 'incarnation', 'deadAfterMs', 'offline')
    local doc, incarnation, dead_after_ms, offline = unpack(record)
    local belongs_here = is_alive == (not offline)
    if doc and belongs_here and not is_full() then
      listed = listed + 1
      bytes = bytes + #doc
      local deadline_ms = is_alive and redis.call('ZSCORE', index, i) or '0'
      local held = redis.call('ZCARD', k_held(i))
      for _, value in ipairs({i, deadline_ms, held, doc, incarnation, dead_after_ms}) do reply[#reply + 1] = value end
    end
  end
end
add(k_alive, true)
add(k_offline, false)
return reply
