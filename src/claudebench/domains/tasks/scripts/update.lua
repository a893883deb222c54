-- update: changes the text, description, priority, labels, metadata and status of a task.
-- Assessment: TASK_UPDATE
--
-- flags  allow-oom
-- uses  presence sweep transitions claiming task queue refuse ownership event
-- KEYS  task held reserved ls
-- ARGV  given_ms actor meta n instance epoch update
-- `update` is a `TaskChanges` (MessagePack). It appends no event if nothing changes.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local METADATA_MAX, UNOWNED_LEASE_MS = 65536, 900000

-- Returns all changed keys (MessagePack), or nil if none differs. They are stored beside `doc`, and merged on read.
local function merge_metadata(t, metadata)
  local kept = redis.call('HGET', k_task(t.n), 'metadata')
  local all, differs = kept and cmsgpack.unpack(kept) or {}, false
  for key, value in pairs(metadata) do
    differs = differs or all[key] ~= value
    all[key] = value
  end
  return differs and cmsgpack.pack(all) or nil
end

local function drop_unchanged(t, new)
  if new.text then
    local kept, doc = unpack(redis.call('HMGET', k_task(t.n), 'text', 'doc'))
    if kept == new.text or not kept and doc:sub(1, #new.text + 8) == '{"text":' .. new.text then new.text = nil end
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
  if new.labels then relabel(t, new.labels) end
  if new.priority then reprioritise(t, new.priority) end
  for _, name in ipairs({'description', 'text', 'metadata'}) do
    if new[name] then fields[#fields + 1], fields[#fields + 2] = name, new[name] end
  end
  store_task(t, unpack(fields))
end

-- Another person can start a task for an instance, and while they hold it, end it and record how its change lands.
-- They write nothing that a worker of the task's own person would run.
local function is_open_to_others(t, new, caller)
  if new.text or new.description or new.priority or new.labels then return false end
  for key in pairs(new.metadata or {}) do
    if not holds(t) or key ~= 'change' and key ~= 'worktree' and key ~= 'parts:' .. calling_member() then
      return false
    end
  end
  return holds(t) or new.status == 'in_progress' and caller ~= ''
end

local t, new = load_task(n), cmsgpack.unpack(update)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
if is_stale(t, epoch) then return stale(t, CHANGED_HANDS) end
local caller = instance ~= '' and instance or actor
if refuse_task(t) and not is_open_to_others(t, new, caller) then return refuse_task(t) end
new.metadata = new.metadata and merge_metadata(t, new.metadata)
if new.metadata and #new.metadata > METADATA_MAX then
  return refuse(LIMIT, 'the metadata of the task are too large', 'reason', 'metadata', 'limit', METADATA_MAX)
end
local status = new.status
local changes_status = status and status ~= t.status
local starts = status == 'in_progress' and (changes_status or caller ~= '' and caller ~= t.owner)
local finishes = (status == 'completed' or status == 'failed')
  and (changes_status or instance ~= '' and instance ~= t.owner)
local refusal
if changes_status and status == 'pending' then
  refusal = not finished(t) and refuse(CONFLICT, 'the task is in progress; release or unassign it', 'status', t.status)
    or refuse_reopen(t, new.is_person)
elseif starts then refusal = may_begin(t, caller)
elseif finishes then refusal = may_end(t, instance, epoch, status) end
if refusal then return refusal end

local position
drop_unchanged(t, new)
if new.text or new.priority or new.metadata or new.description or new.labels then
  apply(t, new)
  position = emit('task.updated', 't-' .. t.n, '{' .. task_members(t) .. ',' .. new.changed .. '}')
end
if changes_status and status == 'pending' then
  reopen(t)
  position = emit('task.reopened', 't-' .. t.n, '{' .. task_members(t) .. '}')
elseif changes_status and status == 'in_progress' then
  begin(t, caller, caller == '' and UNOWNED_LEASE_MS or '')
  store_task(t)
  position = emit('task.claimed', 't-' .. t.n, '{' .. task_members(t) .. '}')
elseif changes_status then
  withdraw(t, instance)
  local completed = status == 'completed'
  finish(t, status, completed and 'result' or 'error', completed and '' or '"failed"')
  position = emit(completed and 'task.completed' or 'task.failed', 't-' .. t.n,
    '{' .. task_members(t) .. ',"fenced":' .. (epoch ~= '' and 'true' or 'false')
    .. (completed and ',"result":null,"resultGiven":false}' or ',"error":"failed"}'))
end
return {position or last_position(), t.n, unpack(stored(n))}
