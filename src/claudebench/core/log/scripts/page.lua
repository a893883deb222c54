-- page: returns a page of events after a position, optionally filtered by type and subject.
--
-- uses  event
-- KEYS  ev evmeta
-- ARGV  after limit subject ...
-- Returns {1 if more events may follow, last trimmed position or '', last position read, entries as in XRANGE}. The
-- arguments `...` are types, or prefixes that end in `*`; none matches all. It reads at most 1 MiB and, with a filter,
-- about LOOKS_MAX entries.
local BYTES_MAX, CHUNK, LOOKS_MAX, FIRST_TYPE = 1048576, 16, 1000, 4
local is_wanted = type_filter(FIRST_TYPE, #ARGV)
local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
local filters = ARGV[FIRST_TYPE] or subject ~= ''
local found, bytes, looks, last = {}, 0, 0, after
while #found < tonumber(limit) and bytes < BYTES_MAX and looks < LOOKS_MAX do
  local from, count = last == '' and '-' or '(' .. last, filters and CHUNK or math.min(CHUNK, limit - #found)
  local chunk = redis.call('XRANGE', k_ev, from, '+', 'COUNT', count)
  if #chunk == 0 then return {0, trimmed, last, found} end
  for _, entry in ipairs(chunk) do
    if #found == tonumber(limit) then break end
    if is_wanted(entry[2][2]) and (subject == '' or entry[2][4] == subject) then found[#found + 1] = entry end
    for _, text in ipairs(entry[2]) do bytes = bytes + #text end
    looks, last = looks + 1, entry[1]
  end
end
return {1, trimmed, last, found}
