-- list: returns a page of tasks.
--
-- uses  position wait_reasons
-- KEYS  task ls own labelled children asking
-- ARGV  query
-- `query` is a `TaskListQuery` (MessagePack).
-- Returns {total, exact, more, score, n, doc, row, result, error, text, metadata, progress, open dependencies, ...}:
-- `score` and the first `n` are those of the last entry that was read. It reads at most READS_MAX entries, so a
-- filtered page can be short.

-- Reads the entries of several indexes in one order, by score and member.
-- Defines add_source(sources, index, q) -> the number of entries from q.low to q.high, and
-- next_entry(sources, descending) -> n, score, or nil at the end. Reading starts after the cursor of the query q.
local CHUNK = 50
local function fetch(source, descending)
  local from = descending and math.max(source.first, source.last - CHUNK + 1) or source.first
  local to = descending and source.last or math.min(source.last, source.first + CHUNK - 1)
  local chunk = from <= to and redis.call('ZRANGE', source.index, from, to, 'WITHSCORES') or {}
  source.chunk, source.at = chunk, descending and #chunk - 1 or 1
  if descending then source.last = from - 1 else source.first = to + 1 end
  return chunk[source.at]
end

local function add_source(sources, index, q)
  local first = redis.call('ZCOUNT', index, '-inf', '(' .. q.low)
  local count = redis.call('ZCOUNT', index, q.low, q.high)
  local last = first + count - 1
  local at = q.cursor_n and find_rank(index, q.cursor_score, q.cursor_n, not q.descending)
  if at and q.descending then last = math.min(last, at - 1) elseif at then first = math.max(first, at) end
  local source = {index = index, first = first, last = last}
  if fetch(source, q.descending) then sources[#sources + 1] = source end
  return count
end

local function first_of(sources, descending)
  local found, found_n, found_score = 1, nil, nil
  for at, source in ipairs(sources) do
    local n, score = source.chunk[source.at], source.score or tonumber(source.chunk[source.at + 1])
    source.score = score
    local is_lower = not found_n or score < found_score or (score == found_score and n < found_n)
    if not found_n or is_lower ~= descending then found, found_n, found_score = at, n, score end
  end
  return found
end

local function next_entry(sources, descending)
  local at = sources[2] and first_of(sources, descending) or 1
  local source = sources[at]
  if not source then return nil end
  local n, score = source.chunk[source.at], source.chunk[source.at + 1]
  source.at, source.score = source.at + (descending and -2 or 2), nil
  if not source.chunk[source.at] and not fetch(source, descending) then table.remove(sources, at) end
  return n, score
end

-- Searches texts that are stored as JSON.
-- Defines has_words(n, text, words): whether each word is the id of task n or a part of its text; A to Z and a to z are
-- equal. `text` is a JSON string, `words` the inside of another one. Something can follow the string in `text`, so its
-- end is searched: the first quote that is not escaped.
local function has_words(n, text, words)
  local last = string.find(string.gsub(text, '\\.', '__'), '"', 2, true)
  text = string.lower(string.sub(text, 2, last - 1))
  for word in string.gmatch(string.lower(words), '%S+') do
    if word ~= 't-' .. n and not string.find(text, word, 1, true) then return false end
  end
  return true
end

local READS_MAX, PAGE_BYTES = 500, 1048576
local q, indexes = cmsgpack.unpack(query), {}
if q.parent then indexes[1] = k_children(q.parent) end
if q.asking then indexes[#indexes + 1] = k_asking end
if q.label then indexes[#indexes + 1] = k_labelled(q.label) end
if q.owner then indexes[#indexes + 1] = k_own(q.owner) end
local source = q.order == 'created' and table.remove(indexes, 1)
local filtered = q.status or q.prefix or q.words or q.priority_min or q.type or indexes[1]
local page, reads, bytes, sources = {0, filtered and 0 or 1, 0, '', ''}, 0, 0, {}

local function open(index) page[1] = page[1] + add_source(sources, index, q) end
if source then open(source)
else for name in string.gmatch(q.statuses, '%S+') do open(k_ls(name, q.order)) end end

-- `r` is a `TaskState`: 1 status, 2 priority, 3 owner, 7 sig, 16 waiting.
local function kind(r) return r[3] ~= '' and 'reserved' or (r[16] or 0) > 0 and 'blocked' end
local function matches(n, fields)
  if not filtered then return true end
  for _, index in ipairs(indexes) do
    if not redis.call('ZSCORE', index, n) then return false end
  end
  local r, text = cmsgpack.unpack(fields[2]), fields[5] or string.sub(fields[1], 9)
  return (not q.status or r[1] == q.status or r[1] == 'pending' and kind(r) == q.status)
    and (not q.type or string.match(r[7], '^@([^,]+)') == q.type)
    and (not q.priority_min or r[2] >= q.priority_min and r[2] <= q.priority_max)
    and (not q.prefix or string.sub(text, 1, #q.prefix) == q.prefix) and (not q.words or has_words(n, text, q.words))
end

local function read(n, score)
  local fields = redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata', 'progress', 'deps')
  reads, page[4], page[5] = reads + 1, score, n
  if not fields[1] or not matches(n, fields) then return end
  page[#page + 1] = n
  for i = 1, 7 do
    page[#page + 1] = fields[i]
    bytes = bytes + (fields[i] and #fields[i] or 0)
  end
  page[#page + 1] = waits_for(n, fields[2], fields[8])
end

local function is_full() return (#page - 5) / 9 >= q.limit or reads >= READS_MAX or bytes > PAGE_BYTES end

local n, score = next_entry(sources, q.descending)
while n do
  if is_full() then
    page[3] = 1
    break
  end
  read(n, score)
  n, score = next_entry(sources, q.descending)
end
return page
