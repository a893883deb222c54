-- update: changes the text, description, priority, labels, metadata and status of a task.
-- Assessment: TASK_UPDATE
--
-- flags  allow-oom
-- uses  presence sweep transitions claiming task queue refuse ownership event
-- KEYS  task held reserved ls
-- ARGV  given_ms actor meta n status instance epoch priority text metadata description labels changed error operator
-- It appends no event if nothing changes.
-- Returns {position, n, doc, row, result, error, text, metadata}. An empty argument leaves the value unchanged.

-- Changes the text, the priority and single metadata keys of a task.
-- Defines new_text(t, text), new_description, new_priority, new_labels and new_metadata, which return the value to
-- store, or '' if it is the present one; new_metadata can also return an error. patch(t, priority, text, metadata,
-- description, labels) returns the fields for store_task. Changed metadata keys are stored separately from `doc` and
-- merged on read.
local METADATA_MAX = 65536
local function new_metadata(t, metadata)
  if metadata == '' then return '' end
  local kept = redis.call('HGET', k_task(t.n), 'metadata')
  local all, differs = kept and cmsgpack.unpack(kept) or {}, false
  for key, value in pairs(cmsgpack.unpack(metadata)) do
    differs = differs or all[key] ~= value
    all[key] = value
  end
  if not differs then return '' end
  local packed = cmsgpack.pack(all)
  return #packed <= METADATA_MAX and packed
    or refuse(LIMIT, 'the metadata of the task are too large', 'reason', 'metadata', 'limit', METADATA_MAX)
end

local function new_text(t, text)
  local kept, doc = unpack(redis.call('HMGET', k_task(t.n), 'text', 'doc'))
  local same = kept and kept == text or not kept and doc:sub(1, #text + 8) == '{"text":' .. text
  return same and '' or text
end

local function new_priority(t, priority) return tonumber(priority) == t.priority and '' or priority end

local function new_description(t, description)
  return (redis.call('HGET', k_task(t.n), 'description') or '""') == description and '' or description
end

local function new_labels(t, labels)
  return labels ~= '' and cmsgpack.pack(t.options.labels or {}) == labels and '' or labels
end

local function reprioritise(t, priority)
  remove_ready(t)
  t.priority = tonumber(priority)
  add_ready(t)
  if t.owner ~= '' and not finished(t) then
    redis.call('ZADD', k_held(t.owner), 'XX', rank(t), t.n)
    redis.call('ZADD', k_reserved(t.owner), 'XX', rank(t), t.n)
  end
  redis.call('ZADD', k_ls(t.status, 'priority'), priority_rank(t), t.n)
end

local function patch(t, priority, text, metadata, description, labels)
  local fields = {}
  if labels ~= '' then relabel(t, cmsgpack.unpack(labels)) end
  if description ~= '' then fields[1], fields[2] = 'description', description end
  if priority ~= '' then reprioritise(t, priority) end
  if text ~= '' then fields[#fields + 1], fields[#fields + 2] = 'text', text end
  if metadata ~= '' then fields[#fields + 1], fields[#fields + 2] = 'metadata', metadata end
  return fields
end

local UNOWNED_LEASE_MS = 900000
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
if is_stale(t, epoch) then return stale(t, CHANGED_HANDS) end
metadata = new_metadata(t, metadata)
if type(metadata) == 'table' then return metadata end
local changes_status = status ~= '' and status ~= t.status
local caller = instance ~= '' and instance or actor
local starts = status == 'in_progress' and (changes_status or caller ~= '' and caller ~= t.owner)
local finishes = (status == 'completed' or status == 'failed')
  and (changes_status or instance ~= '' and instance ~= t.owner)
local refusal
if changes_status and status == 'pending' then
  refusal = not finished(t) and refuse(CONFLICT, 'the task is in progress; release or unassign it', 'status', t.status)
    or t.dead and operator ~= '1' and refuse(UNAUTHORIZED, 'retrying a dead letter needs the operator token')
    or refuse_kind(t.sig)
elseif starts then refusal = may_begin(t, caller)
elseif finishes then refusal = may_end(t, instance, epoch, status) end
if refusal then return refusal end

local position
text, priority = new_text(t, text), new_priority(t, priority)
description, labels = new_description(t, description), new_labels(t, labels)
if text .. priority .. metadata .. description .. labels ~= '' then
  store_task(t, unpack(patch(t, priority, text, metadata, description, labels)))
  position = emit('task.updated', 't-' .. t.n, '{' .. task_members(t) .. ',' .. changed .. '}')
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
  finish(t, status, completed and 'result' or 'error', completed and '' or error)
  position = emit(completed and 'task.completed' or 'task.failed', 't-' .. t.n,
    '{' .. task_members(t) .. ',"fenced":' .. (epoch ~= '' and 'true' or 'false')
    .. (completed and ',"result":null,"resultGiven":false}' or ',"error":' .. error .. '}'))
end
return {position or last_position(), t.n, unpack(stored(n))}
