-- search: returns the events between two positions, newest first, filtered by type, subject, actor and words.
--
-- uses  event
-- KEYS  ev evmeta
-- ARGV  after before limit subject actor types ...
-- Returns {1 if older events may follow, last trimmed position or '', newest and oldest position read or '', entries as
-- in XREVRANGE}. The arguments `...` are `types` event types, or prefixes that end in `*`, and then words in lower
-- case, all of which the event contains. It reads at most 1 MiB and about LOOKS_MAX entries.
local BYTES_MAX, CHUNK, LOOKS_MAX, FIRST_TYPE = 1048576, 20, 2000, 7
local last_type = FIRST_TYPE + types - 1
local is_wanted = type_filter(FIRST_TYPE, last_type)

local function has_words(fields)
  if not ARGV[last_type + 1] then return true end
  local context = string.gsub(fields[12], '"address":.*', '') -- only the audit shows it
  local text = string.lower(table.concat({fields[2], fields[4], fields[6], fields[10], context}, ' '))
  if string.find(text, '\\/', 1, true) then text = string.gsub(text, '\\/', '/') end -- cjson escapes slashes
  for at = last_type + 1, #ARGV do
    if not string.find(text, ARGV[at], 1, true) then return false end
  end
  return true
end

local trimmed = redis.call('HGET', k_evmeta, 'trimmed') or ''
local found, bytes, looks, newest, oldest = {}, 0, 0, '', ''
while #found < tonumber(limit) and bytes < BYTES_MAX and looks < LOOKS_MAX do
  local from = oldest ~= '' and oldest or before
  local chunk = redis.call('XREVRANGE', k_ev, from == '' and '+' or '(' .. from, after == '' and '-' or '(' .. after,
    'COUNT', CHUNK)
  if #chunk == 0 then return {0, trimmed, newest, oldest, found} end
  for _, entry in ipairs(chunk) do
    if #found == tonumber(limit) then break end
    local fields = entry[2]
    if is_wanted(fields[2]) and (subject == '' or fields[4] == subject)
        and (actor == '' or fields[6] == actor) and has_words(fields) then
      found[#found + 1] = entry
    end
    for _, text in ipairs(fields) do bytes = bytes + #text end
    looks, oldest, newest = looks + 1, entry[1], newest == '' and entry[1] or newest
  end
end
return {1, trimmed, newest, oldest, found}
