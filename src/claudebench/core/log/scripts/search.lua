-- search: returns the events between two positions, newest first, filtered by type, subject, actor and words.
--
-- uses  event
-- KEYS  ev evmeta
-- ARGV  after before limit subject actor types ...
-- Returns {1 if older events may follow, last trimmed position or '', newest and oldest position read or '', entries as
-- in XREVRANGE}. The arguments `...` are `types` event types, or prefixes that end in `*`, and then words in lower
-- case, all of which the event contains. It reads at most 1 MiB and about LOOKS_MAX entries.
local BYTES_MAX = 1048576
local CHUNK = 20
local LOOKS_MAX = 2000
local FIRST_TYPE = 7
-- Indexes among the fields of an event.
local TYPE = 2
local SUBJECT = 4
local ACTOR = 6
local PAYLOAD = 10
local META = 12
local last_type = FIRST_TYPE + types - 1
local is_wanted = type_filter(FIRST_TYPE, last_type)

-- Returns whether an event contains all search words, which follow the types in ARGV.
local function has_words(fields)
  if not ARGV[last_type + 1] then return true end
  local context = string.gsub(fields[META], '"address":.*', '') -- only the audit shows it
  local text = string.lower(table.concat({fields[TYPE], fields[SUBJECT], fields[ACTOR], fields[PAYLOAD], context}, ' '))
  if string.find(text, '\\/', 1, true) then text = string.gsub(text, '\\/', '/') end -- cjson escapes slashes
  for at = last_type + 1, #ARGV do
    if not string.find(text, ARGV[at], 1, true) then return false end
  end
  return true
end

local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
local events = {}
local bytes = 0
local scanned = 0
local newest = ''
local oldest = ''
while #events < tonumber(limit) and bytes < BYTES_MAX and scanned < LOOKS_MAX do
  local from = oldest ~= '' and oldest or before
  local chunk = redis.call('XREVRANGE', k_ev, from == '' and '+' or '(' .. from, after == '' and '-' or '(' .. after,
    'COUNT', CHUNK)
  if #chunk == 0 then return {0, trimmed, newest, oldest, events} end
  for _, entry in ipairs(chunk) do
    if #events == tonumber(limit) then break end
    local fields = entry[2]
    if is_wanted(fields[TYPE]) and (subject == '' or fields[SUBJECT] == subject)
        and (actor == '' or fields[ACTOR] == actor) and has_words(fields) then
      events[#events + 1] = entry
    end
    for _, text in ipairs(fields) do bytes = bytes + #text end
    scanned = scanned + 1
    oldest = entry[1]
    if newest == '' then newest = entry[1] end
  end
end
return {1, trimmed, newest, oldest, events}
