-- update: changes the text, description, priority, labels, agent, metadata and status of a task.
-- Assessment: TASK_UPDATE
--
-- flags  allow-oom
-- uses  presence sweep transitions claiming task task_agent queue refuse ownership event task_extension
-- KEYS  task held reserved ls
-- ARGV  given_ms actor meta n instance epoch update
-- `update` is a `TaskChanges` (MessagePack). It appends no event if nothing changes.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local METADATA_MAX = 65536
local UNOWNED_LEASE_MS = 900000

-- Returns all changed keys (MessagePack), or nil if none differs. They are stored beside `doc`, and merged on read.
local function merge_metadata(t, metadata)
  local packed = redis.call('HGET', k_task(t.n), 'metadata')
  local all = packed and cmsgpack.unpack(packed) or {}
  local differs = false
  for key, value in pairs(metadata) do
    differs = differs or all[key] ~= value
    all[key] = value
  end
  return differs and cmsgpack.pack(all) or nil
end

-- Removes the fields from `new` that already have the requested value.
local function drop_unchanged(t, new)
  if new.text then
    local changed_text, doc = unpack(redis.call('HMGET', k_task(t.n), 'text', 'doc'))
    local doc_start = '{"text":' .. new.text
    local is_original_text = not changed_text and doc:sub(1, #doc_start) == doc_start
    if is_original_text or changed_text == new.text then new.text = nil end
  end
  if new.description and new.description == (redis.call('HGET', k_task(t.n), 'description') or '""') then
    new.description = nil
  end
  if new.labels and cmsgpack.pack(new.labels) == cmsgpack.pack(t.options.labels or {}) then new.labels = nil end
  if new.priority == t.priority then new.priority = nil end
end

local function reprioritise(t, priority)
  remove_ready(t)
  t.priority = priority
  add_ready(t)
  if t.owner ~= '' and not finished(t) then
    redis.call('ZADD', k_held(t.owner), 'XX', rank(t), t.n)
    redis.call('ZADD', k_reserved(t.owner), 'XX', rank(t), t.n)
  end
  redis.call('ZADD', k_ls(t.status, 'priority'), priority_rank(t), t.n)
end

local function apply(t, new)
  local fields = {}
  if new.agent then set_agent(t, new.agent) end
  if new.labels then relabel(t, new.labels) end
  if new.priority then reprioritise(t, new.priority) end
  for _, name in ipairs({'description', 'text', 'metadata'}) do
    if new[name] then
      fields[#fields + 1] = name
      fields[#fields + 1] = new[name]
    end
  end
  store_task(t, unpack(fields))
end

-- Returns whether a user may make this update to another user's task. They can start it for an instance, and while
-- they hold it, end it and record its worktree, agent and parts. They write nothing that its user would run.
local function is_open_to_others(t, new, caller)
  if new.text or new.description or new.priority or new.labels or new.agent then return false end
  for key in pairs(new.metadata or {}) do
    local is_landing_key = key == 'worktree' or key == 'agent' or key == 'parts:' .. calling_member()
    if not holds(t) or not is_landing_key then return false end
  end
  return holds(t) or (new.status == 'in_progress' and caller ~= '')
end

local t = load_task(n)
local new = cmsgpack.unpack(update)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if is_stale(t, epoch) then return stale(t, CHANGED_HANDS) end
local caller = instance ~= '' and instance or actor
if refuse_task(t) and not is_open_to_others(t, new, caller) then return refuse_task(t) end
if new.metadata then note_metadata(t, new.metadata) end
new.metadata = new.metadata and merge_metadata(t, new.metadata)
if new.metadata and #new.metadata > METADATA_MAX then
  return refuse(LIMIT, 'the metadata of the task are too large', 'reason', 'metadata', 'limit', METADATA_MAX)
end
local status = new.status
local changes_status = status and status ~= t.status
local reopens = changes_status and status == 'pending'
-- If the task has the status already, a caller other than its holder is still checked.
local starts = status == 'in_progress' and (changes_status or (caller ~= '' and caller ~= t.owner))
local is_end_status = status == 'completed' or status == 'failed'
local finishes = is_end_status and (changes_status or (instance ~= '' and instance ~= t.owner))
local refusal
if reopens and not finished(t) then
  refusal = refuse(CONFLICT, 'the task is in progress; release or unassign it', 'status', t.status)
elseif reopens then
  refusal = refuse_reopen(t, new.is_person)
elseif starts then
  refusal = may_begin(t, caller)
elseif finishes then
  refusal = status == 'completed' and refuse_completion(t, epoch) or may_end(t, instance, epoch, status)
end
if new.agent and not changes_agent(t, new.agent) then new.agent = nil end
if new.agent and not refusal then refusal = refuse_agent(t, new.agent) end
if refusal then return refusal end

local position
drop_unchanged(t, new)
if new.text or new.priority or new.metadata or new.description or new.labels or new.agent then
  apply(t, new)
  position = emit('task.updated', 't-' .. t.n, '{' .. task_fields(t) .. ',' .. new.changed .. '}')
end
if reopens then
  position = retry_task(t)
elseif changes_status and status == 'in_progress' then
  begin(t, caller, caller == '' and UNOWNED_LEASE_MS or '')
  store_task(t)
  position = emit('task.claimed', 't-' .. t.n, '{' .. task_fields(t) .. '}')
elseif changes_status then
  withdraw(t, instance)
  local outcome = ',"fenced":' .. tostring(epoch ~= '')
  if status == 'completed' then
    finish(t, status, 'result', '')
    after_completion(t)
    outcome = outcome .. ',"result":null,"resultGiven":false'
    position = emit('task.completed', 't-' .. t.n, '{' .. task_fields(t) .. outcome .. '}')
  else
    finish(t, status, 'error', '"failed"')
    outcome = outcome .. ',"error":"failed"'
    position = emit('task.failed', 't-' .. t.n, '{' .. task_fields(t) .. outcome .. '}')
  end
end
return {position or last_position(), t.n, unpack(stored(n))}
