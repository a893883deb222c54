-- change_records: finds, creates and saves changes, and measures their checks and waits.
-- uses  clock task dependencies changes change_details refuse pull_requests
-- KEYS  task changemeta openchanges

-- Returns the task with an id such as `t-7`, or nil.
local function find_task(task_id)
  local number = string.match(task_id, '^t%-(%d+)$')
  return number and load_task(number)
end

-- Returns the change for a change id or a task id, or nil.
local function find_change(any_id)
  local t = find_task(any_id)
  if t then return change_of(t) end
  return load_change(any_id)
end

-- Returns the pull request for a series' name or a task id, or nil.
local function find_pull_request(name)
  local t = find_task(name)
  return t and pull_request_of(t) or load_pull_request(name)
end

local function refuse_unknown(any_id)
  return refuse(NOT_FOUND, 'no change is recorded for ' .. any_id .. '; `claudebench review` lists the changes')
end

-- Returns the first line of a task's text. Only the text is decoded, because cjson refuses deeply nested metadata.
local function title_of(t)
  local changed_text, doc = unpack(redis.call('HMGET', k_task(t.n), 'text', 'doc'))
  local json = changed_text or string.sub(doc, #'{"text":' + 1)
  local without_escapes = string.gsub(json, '\\.', '__')
  local closing_quote = string.find(without_escapes, '"', 2, true)
  return string.match(cjson.decode(string.sub(json, 1, closing_quote)), '^%s*([^\r\n]*)')
end

-- Returns an error if `count` more open changes would be too many.
local function refuse_more_changes(count)
  local OPEN_CHANGES_MAX = 10000
  if count == 0 or redis.call('ZCARD', k_openchanges) + count <= OPEN_CHANGES_MAX then return nil end
  return refuse(LIMIT, 'too many changes are open; merge or drop some', 'reason', 'changes', 'limit', OPEN_CHANGES_MAX)
end

-- Returns a change that is not saved yet, and so has no `number`. `t` is its task, or nil.
local function new_change(change_id, series_name, t)
  local c = {id = change_id, task_id = '', series = series_name, title = '', state = 'working', revision = 0,
    landed_revision = 0, merged_revision = 0, merged_into = '', rejected_revision = 0, removed_revision = 0,
    dropped_revision = 0, rejections = 0, repairs = 0, commits = {}, depends_on = {}, reason = '', updated_ms = now_ms}
  if not t then return c end
  c.n = t.n
  c.task_id = 't-' .. t.n
  c.member = member_in(t.sig)
  c.title = title_of(t)
  for at, dependency in ipairs(dependencies_of(t)) do c.depends_on[at] = 't-' .. dependency end
  return c
end

-- Saves a change. `details` is a `PackedDetails` (store.py), or nil to keep the stored ones.
local function save_change(c, details)
  if not c.number then
    -- Anyone can compute a task's change id, and could have recorded a change without a task under it.
    local impostor = load_change(c.id)
    if impostor then delete_change(impostor) end
    c.number = redis.call('HINCRBY', k_changemeta, 'seq', 1)
  end
  if details then replace_details(c, details) end
  update_digest(c)
  if not is_in_series(c) then c.is_unpushed = nil end
  store_change(c)
  if is_closed_change(c) then trim_closed_details(c) end
end

-- Adds the time that a change has spent in the queue to the metrics.
local function measure_wait(c)
  if not c.queued_ms then return end
  redis.call('HINCRBY', k_changemeta, 'waits', 1)
  redis.call('HINCRBY', k_changemeta, 'waitMs', math.max(now_ms - c.queued_ms, 0))
end

-- Adds a check's duration to the metrics. The changes of a batch report the same check, one after the other.
local function measure_check(details)
  if not details or details.check_ms == 0 then return end
  if details.batch ~= '' then
    local batch = redis.sha1hex(details.batch .. ' ' .. details.check_ms)
    if batch == redis.call('HGET', k_changemeta, 'batch') then return end
    redis.call('HSET', k_changemeta, 'batch', batch)
  end
  redis.call('HINCRBY', k_changemeta, 'checks', 1)
  redis.call('HINCRBY', k_changemeta, 'checkMs', details.check_ms)
end
