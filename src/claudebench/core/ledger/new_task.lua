-- new_task: creates tasks.
-- uses  task queue dependencies event refuse
-- KEYS  meta ls
--
-- `new` is an unpacked `TaskToCreate` (core/domains/tasks/stored_task.py).
local AHEAD_MAX_MS = 31622400000 -- 366 days

local function count_pending() return redis.call('ZCARD', k_ls('pending', 'created')) end

-- Returns an error if one of the tasks cannot be created, else nil. Sets each task's `open` to its open dependencies. A
-- script must call this before it writes anything. `pending` is the number of pending tasks, if the caller has it.
local function refuse_tasks(tasks, queue_max, pending)
  if (pending or count_pending()) + #tasks > tonumber(queue_max) then
    return refuse(LIMIT, 'the queue is full; complete or delete pending tasks first',
      'reason', 'queue', 'limit', tonumber(queue_max))
  end
  for _, new in ipairs(tasks) do
    local refusal = refuse_kind(new.sig)
    if refusal then return refusal end
    if (new.run_at_ms or 0) > now_ms + AHEAD_MAX_MS then
      return refuse(LIMIT, 'a task can be delayed by at most 366 days', 'reason', 'runAt', 'limit', AHEAD_MAX_MS)
    end
    local parent = new.options and new.options.parent
    if parent and not load_task(parent) then
      return refuse(NOT_FOUND, 'the parent t-' .. parent .. ' does not exist', 'id', 't-' .. parent)
    end
    new.open = new.depends_on ~= '' and open_dependencies(new.depends_on) or {}
    local is_error = type(new.open[1]) == 'number'
    if is_error then return new.open end
  end
end

local function set_delay(new, options)
  if new.delay_ms then options.run_at_ms = now_ms + new.delay_ms end
  if (new.run_at_ms or 0) > now_ms then
    options.run_at_ms = new.run_at_ms
    options.is_fixed = true
  end
end

-- Creates a task, and returns the event's position, the task's number and its row. A workspace's first task also stores
-- `aging_setting`.
local function new_task(new, aging_setting)
  if not read_settings()[1] then
    redis.call('HSET', k_meta, 'aging', aging_setting)
    shared.settings[1] = aging_setting
  end
  local t = {n = redis.call('HINCRBY', k_meta, 'seq', 1), was = false, status = 'pending', priority = new.priority,
    owner = '', epoch = 0, attempts = 0, max_attempts = new.max_attempts, sig = new.sig, lease_ms = 0,
    ready_ms = now_ms, created_ms = now_ms, finished_ms = 0, was_released = false, dead = false, deny = {},
    waiting = #new.open, blocked = 0, lost = 0, releases = 0, queued_ms = now_ms, options = new.options or {}}
  for _, dependency in ipairs(new.open) do
    local status = dependency[2]
    if blocks(status) then t.blocked = t.blocked + 1 end
  end
  set_delay(new, t.options)
  count_kind(t)
  local fields = {'doc', new.doc}
  local details = ',"doc":' .. new.doc
  if new.depends_on ~= '' then
    fields[#fields + 1] = 'deps'
    fields[#fields + 1] = new.depends_on
  end
  for name, value in pairs(new.details or {}) do
    fields[#fields + 1] = name
    fields[#fields + 1] = value
    details = details .. ',"' .. name .. '":' .. value
  end
  local row = store_task(t, unpack(fields))
  wait_for(t, new.open)
  if new.depends_on ~= '' then index_dependencies(t) end
  add_related(t)
  add_ready(t)
  return emit('task.created', 't-' .. t.n, '{' .. task_fields(t) .. details .. '}'), t.n, row
end

local SPLIT_DEPTH_MAX = 2

-- Creates several tasks, and returns the last event's position and the first task's number. For each task, `places` has
-- a text with the indexes in `tasks` of the earlier tasks that it waits for.
local function new_tasks(tasks, places, aging_setting)
  local last_existing = redis.call('HGET', k_meta, 'seq') or 0
  local position
  for at, new in ipairs(tasks) do
    local names = {}
    for place in string.gmatch(places[at], '%d+') do
      local n = string.format('%d', last_existing + place)
      new.depends_on = new.depends_on .. ' ' .. n
      new.open[#new.open + 1] = {n, 'pending'}
    end
    for n in string.gmatch(new.depends_on, '%d+') do names[#names + 1] = '"t-' .. n .. '"' end
    if names[1] then new.doc = string.sub(new.doc, 1, -2) .. ',"dependsOn":[' .. table.concat(names, ',') .. ']}' end
    position = new_task(new, aging_setting)
  end
  return position, last_existing + 1
end

-- Returns an error if a task was split before or results from too many splits, else nil.
local function refuse_split(t)
  if not t.options.split_epoch and (t.options.depth or 0) < SPLIT_DEPTH_MAX then return nil end
  return refuse(LIMIT, 'this work was split often enough; do the task, or end it with a question or as failed',
    'reason', 'split', 'limit', SPLIT_DEPTH_MAX)
end
