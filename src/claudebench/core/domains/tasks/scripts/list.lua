-- list: returns a page of tasks.
--
-- uses  position wait_reasons
-- KEYS  task ls own labelled children asking
-- ARGV  query
-- `query` is a `TaskListQuery` (MessagePack).
-- Returns {total, exact, more, score, n, doc, row, result, error, text, metadata, progress, open dependencies, ...}:
-- `score` and the first `n` are taken from the last entry that was read. It reads at most READS_MAX entries, so a
-- filtered page can be short.

-- A page is a merge of several sorted sets, by score and then by element. A source is a reader of one of them: `first`
-- and `last` are the ranks that it has not fetched yet, `chunk` has the fetched elements and scores, and `at` is the
-- position of the current element in `chunk`.
local CHUNK = 50

-- Fetches the next chunk of a source. Returns its first task number, or nil at the end.
local function fetch(source, descending)
  local from = source.first
  local to = source.last
  if descending then
    from = math.max(from, to - CHUNK + 1)
    source.last = from - 1
  else
    to = math.min(to, from + CHUNK - 1)
    source.first = to + 1
  end
  source.chunk = from <= to and redis.call('ZRANGE', source.index, from, to, 'WITHSCORES') or {}
  source.at = descending and #source.chunk - 1 or 1
  return source.chunk[source.at]
end

-- Adds a source that starts after the cursor of the query q. Returns the number of entries from q.low to q.high.
local function add_source(sources, index, q)
  local first = redis.call('ZCOUNT', index, '-inf', '(' .. q.low)
  local count = redis.call('ZCOUNT', index, q.low, q.high)
  local last = first + count - 1
  if q.cursor_n then
    local cursor_rank = find_rank(index, q.cursor_score, q.cursor_n, not q.descending)
    if q.descending then last = math.min(last, cursor_rank - 1) else first = math.max(first, cursor_rank) end
  end
  local source = {index = index, first = first, last = last}
  if fetch(source, q.descending) then sources[#sources + 1] = source end
  return count
end

-- Returns the position in `sources` of the source whose current entry comes next.
local function first_of(sources, descending)
  local best_at = 1
  local best_n = nil
  local best_score = nil
  for at, source in ipairs(sources) do
    local n = source.chunk[source.at]
    local score = source.score or tonumber(source.chunk[source.at + 1])
    source.score = score
    local is_lower = not best_n or score < best_score or (score == best_score and n < best_n)
    if not best_n or is_lower ~= descending then
      best_at = at
      best_n = n
      best_score = score
    end
  end
  return best_at
end

-- Consumes the next entry of the merge. Returns its task number and score, or nil at the end.
local function next_entry(sources, descending)
  local at = sources[2] and first_of(sources, descending) or 1
  local source = sources[at]
  if not source then return nil end
  local n = source.chunk[source.at]
  local score = source.chunk[source.at + 1]
  source.at = source.at + (descending and -2 or 2)
  source.score = nil
  if not source.chunk[source.at] and not fetch(source, descending) then table.remove(sources, at) end
  return n, score
end

-- Returns whether each word is the id of task n or a part of its text, ignoring ASCII case. `words` is the inside of
-- a JSON string. `text` begins with a JSON string, which ends at the first quote that is not escaped.
local function has_words(n, text, words)
  local last = string.find(string.gsub(text, '\\.', '__'), '"', 2, true)
  text = string.lower(string.sub(text, 2, last - 1))
  for word in string.gmatch(string.lower(words), '%S+') do
    if word ~= 't-' .. n and not string.find(text, word, 1, true) then return false end
  end
  return true
end

local READS_MAX = 500
local PAGE_BYTES = 1048576
local TEXT_OFFSET = #'{"text":' + 1 -- in `doc`
-- Positions in a `TaskState`.
local STATUS = 1
local PRIORITY = 2
local OWNER = 3
local SIG = 7
local OPEN_DEPENDENCIES = 16
-- Positions in the reply.
local TOTAL = 1
local HAS_MORE = 3
local LAST_SCORE = 4
local LAST_N = 5

-- A listed task must be in all `indexes`. They are in creation order, so for that order one of them is the source.
local q = cmsgpack.unpack(query)
local indexes = {}
if q.parent then indexes[1] = k_children(q.parent) end
if q.asking then indexes[#indexes + 1] = k_asking end
if q.label then indexes[#indexes + 1] = k_labelled(q.label) end
if q.owner then indexes[#indexes + 1] = k_own(q.owner) end
local source = q.order == 'created' and table.remove(indexes, 1)
local filtered = q.status or q.prefix or q.words or q.priority_min or q.type or indexes[1]
local page = {0, filtered and 0 or 1, 0, '', ''}
local reads = 0
local listed = 0
local bytes = 0
local sources = {}

local function open(index) page[TOTAL] = page[TOTAL] + add_source(sources, index, q) end
if source then
  open(source)
else
  for status in string.gmatch(q.statuses, '%S+') do open(k_ls(status, q.order)) end
end

-- Returns whether a task has the status. 'reserved' and 'blocked' are kinds of 'pending'.
local function has_status(state, status)
  if state[STATUS] == status then return true end
  if state[STATUS] ~= 'pending' then return false end
  if state[OWNER] ~= '' then return status == 'reserved' end
  return status == 'blocked' and (state[OPEN_DEPENDENCIES] or 0) > 0
end

-- Returns whether task n passes all filters of the query.
local function matches(n, doc, row, changed_text)
  if not filtered then return true end
  for _, index in ipairs(indexes) do
    if not redis.call('ZSCORE', index, n) then return false end
  end
  local state = cmsgpack.unpack(row)
  local text = changed_text or string.sub(doc, TEXT_OFFSET)
  if q.status and not has_status(state, q.status) then return false end
  if q.type and string.match(state[SIG], '^@([^,]+)') ~= q.type then return false end
  if q.priority_min and (state[PRIORITY] < q.priority_min or state[PRIORITY] > q.priority_max) then return false end
  if q.prefix and string.sub(text, 1, #q.prefix) ~= q.prefix then return false end
  return not q.words or has_words(n, text, q.words)
end

-- Moves the cursor to task n, and adds the task to the page if it matches.
local function read(n, score)
  local fields = redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata', 'progress', 'deps')
  local doc, row, _, _, changed_text, _, _, dependencies = unpack(fields)
  reads = reads + 1
  page[LAST_SCORE] = score
  page[LAST_N] = n
  if not doc or not matches(n, doc, row, changed_text) then return end
  listed = listed + 1
  page[#page + 1] = n
  for i = 1, #fields - 1 do
    page[#page + 1] = fields[i]
    bytes = bytes + #(fields[i] or '')
  end
  page[#page + 1] = waits_for(n, row, dependencies)
end

local function is_full() return listed >= q.limit or reads >= READS_MAX or bytes > PAGE_BYTES end

local n, score = next_entry(sources, q.descending)
while n do
  if is_full() then
    page[HAS_MORE] = 1
    break
  end
  read(n, score)
  n, score = next_entry(sources, q.descending)
end
return page
