-- summarise: describes the events after a position in one line each, because most payloads are not needed.
--
-- uses  clock
-- KEYS  ev evmeta ls
-- ARGV  given_ms after window_ms
-- Returns {now, 1 if more events follow, last position read, last trimmed position or '', pending tasks, lines}. A line
-- is `ms type actor value ...`, with the values that PATTERNS finds in the payload.
-- Quotes inside JSON strings are escaped, so a pattern cannot mistake text for a field.
-- One call reads about EVENTS_MAX events or 1 MiB; `after` is '' for the events of the last `window_ms`.
local EVENTS_MAX = 250
local CHUNK = 16
local BYTES_MAX = 1048576
local INSTANCE = '"instanceId":"([^"]*)"'
local HOLDER = '"assignedTo":"([^"]*)"'
local PATTERNS = {
  ['hook.decided'] = '"decision":"(%a+)".-"tookUs":(%d+),"(%a+)"',
  ['hook.received'] = '"event":"(Interrupt)"',
  ['task.completed'] = HOLDER, ['task.failed'] = HOLDER, ['task.cancelled'] = HOLDER,
  ['task.deleted'] = '"status":"([a-z_]+)"',
  ['approval.requested'] = INSTANCE, ['approval.answered'] = INSTANCE, ['approval.closed'] = INSTANCE,
  ['instance.registered'] = INSTANCE, ['instance.online'] = INSTANCE, ['instance.offline'] = INSTANCE,
  ['instance.unregistered'] = INSTANCE,
}
local lines = {}
local bytes = 0
local has_more = 1
local last = after ~= '' and after or string.format('%d-0', now_ms - window_ms)
while has_more == 1 and #lines < EVENTS_MAX and bytes < BYTES_MAX do
  local chunk = redis.call('XRANGE', k_ev, '(' .. last, '+', 'COUNT', CHUNK)
  for _, entry in ipairs(chunk) do
    local fields = entry[2] -- names and values alternate
    local type = fields[2]
    local actor = fields[6]
    local at = fields[8]
    local payload = fields[10]
    local values = PATTERNS[type] and {string.match(payload, PATTERNS[type])} or {}
    if values[1] then values[1] = string.gsub(values[1], '\\/', '/') end -- cjson escapes slashes
    lines[#lines + 1] = table.concat({at, type, actor, unpack(values)}, ' ')
    bytes = bytes + #payload
    last = entry[1]
  end
  if #chunk < CHUNK then has_more = 0 end
end
local pending = redis.call('ZCARD', k_ls('pending', 'created'))
return {now_ms, has_more, last, redis.call('HGET', k_evmeta, 'trimmed') or '', pending, table.concat(lines, '\n')}
