-- page: returns a page of events after a position, optionally filtered by type and subject.
--
-- uses  event
-- KEYS  ev evmeta
-- ARGV  after limit subject ...
-- Returns {1 if more events may follow, last trimmed position or '', last position read, entries as in XRANGE}. The
-- arguments `...` are types, or prefixes that end in `*`; none matches all. It reads at most 1 MiB and, with a filter,
-- about LOOKS_MAX entries.
local BYTES_MAX = 1048576
local CHUNK = 16
local LOOKS_MAX = 1000
local FIRST_TYPE = 4
-- Indexes among the fields of an event.
local TYPE = 2
local SUBJECT = 4
local is_wanted = type_filter(FIRST_TYPE, #ARGV)
local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
local has_filter = ARGV[FIRST_TYPE] or subject ~= ''
local events = {}
local bytes = 0
local scanned = 0
local last = after
while #events < tonumber(limit) and bytes < BYTES_MAX and scanned < LOOKS_MAX do
  local from = last == '' and '-' or '(' .. last
  local count = has_filter and CHUNK or math.min(CHUNK, limit - #events)
  local chunk = redis.call('XRANGE', k_ev, from, '+', 'COUNT', count)
  if #chunk == 0 then return {0, trimmed, last, events} end
  for _, entry in ipairs(chunk) do
    if #events == tonumber(limit) then break end
    local fields = entry[2]
    if is_wanted(fields[TYPE]) and (subject == '' or fields[SUBJECT] == subject) then events[#events + 1] = entry end
    for _, text in ipairs(fields) do bytes = bytes + #text end
    scanned = scanned + 1
    last = entry[1]
  end
end
return {1, trimmed, last, events}
