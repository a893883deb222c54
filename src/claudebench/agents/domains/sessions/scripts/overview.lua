-- overview: returns the first tasks with each status: unfinished ones by priority, finished ones newest first.
--
-- KEYS  task ls session
-- ARGV  statuses limit
-- Returns {total, n, doc, row, text, question, activity of the holder, n, ...}; it stops after PAGE_BYTES.
local PAGE_BYTES = 1048576
local OWNER = 3 -- position in the row, see store_task
local reply = {0}
local bytes = 0
for status in string.gmatch(statuses, '%S+') do
  local is_open = status == 'pending' or status == 'in_progress'
  reply[1] = reply[1] + redis.call('ZCARD', k_ls(status, 'created'))
  local order = is_open and 'priority' or 'updated'
  local read = is_open and 'ZRANGE' or 'ZREVRANGE'
  for _, n in ipairs(redis.call(read, k_ls(status, order), 0, limit - 1)) do
    local question_field = status == 'pending' and 'result' or ''
    local doc, row, text, question = unpack(redis.call('HMGET', k_task(n), 'doc', 'row', 'text', question_field))
    bytes = bytes + #doc
    if bytes > PAGE_BYTES then return reply end
    local owner = status == 'in_progress' and cmsgpack.unpack(row)[OWNER] or ''
    local activity = owner ~= '' and redis.call('HGET', k_session(owner), 'activity') or ''
    for _, value in ipairs({n, doc, row, text, question, activity}) do reply[#reply + 1] = value end
  end
end
return reply
