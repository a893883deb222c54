-- summarise: describes the events after a position in one line each, because most payloads are not needed.
--
-- uses  clock
-- KEYS  ev evmeta ls
-- ARGV  given_ms after window_ms
-- Returns {now, 1 if more events follow, last position read, last trimmed position or '', pending tasks, lines}. A line
-- is `ms type actor value ...`, with the values that PATTERNS finds in the payload.
-- Quotes in texts are escaped, so no text can be taken for a member. It
-- reads about EVENTS_MAX events or 1 MiB; `after` is '' for the events of the last `window_ms`.
local EVENTS_MAX, CHUNK, BYTES_MAX = 250, 16, 1048576
local INSTANCE, HOLDER = '"instanceId":"([^"]*)"', '"assignedTo":"([^"]*)"'
local PATTERNS = {
  ['hook.decided'] = '"decision":"(%a+)".-"tookUs":(%d+),"(%a+)"',
  ['hook.received'] = '"event":"(Interrupt)"',
  ['task.completed'] = HOLDER, ['task.failed'] = HOLDER, ['task.cancelled'] = HOLDER,
  ['task.deleted'] = '"status":"([a-z_]+)"',
  ['approval.requested'] = INSTANCE, ['approval.answered'] = INSTANCE, ['approval.closed'] = INSTANCE,
  ['instance.registered'] = INSTANCE, ['instance.online'] = INSTANCE, ['instance.offline'] = INSTANCE,
  ['instance.unregistered'] = INSTANCE,
}
local lines, bytes, has_more = {}, 0, 1
local last = after ~= '' and after or string.format('%d-0', now_ms - window_ms)
while has_more == 1 and #lines < EVENTS_MAX and bytes < BYTES_MAX do
  local chunk = redis.call('XRANGE', k_ev, '(' .. last, '+', 'COUNT', CHUNK)
  for _, entry in ipairs(chunk) do
    local type, actor, at, payload = entry[2][2], entry[2][6], entry[2][8], entry[2][10]
    local values = PATTERNS[type] and {string.match(payload, PATTERNS[type])} or {}
    values[1] = values[1] and string.gsub(values[1], '\\/', '/') -- cjson escapes slashes
    lines[#lines + 1] = table.concat({at, type, actor, unpack(values)}, ' ')
    bytes, last = bytes + #payload, entry[1]
  end
  if #chunk < CHUNK then has_more = 0 end
end
local pending = redis.call('ZCARD', k_ls('pending', 'created'))
return {now_ms, has_more, last, redis.call('HGET', k_evmeta, 'trimmed') or '', pending, table.concat(lines, '\n')}
