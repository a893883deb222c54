-- update: records the progress of a change for its task's holder. A repeated call appends no event.
--
-- flags  allow-oom
-- uses  presence sweep task dependencies persons changes change_records series refuse event change_tasks pull_requests
-- uses  status_facts unlanded_work reopening split_tasks
-- KEYS  changedetails task dependents
-- ARGV  given_ms actor meta packed_update
-- `packed_update` is a `PackedUpdate` (MessagePack). Returns {position, record, details, line comments, CI log}.
local DEPENDENCIES_MAX = 200

-- Returns whether a task's change has left its series, and a worker is going to land it again.
local function is_returning(t)
  local c = not finished(t) and change_of(t)
  return c and c.removed_revision >= c.landed_revision and c.landed_revision > c.dropped_revision
    and not is_change_done(c)
end

local function would_be_circular(t, dependency)
  return dependency.n == t.n or is_part_of(t, dependency) or redis.call('ZSCORE', k_dependents(t.n), dependency.n)
end

-- A change can build on tasks that its own task does not name, such as the parts of a dependency. They become its
-- dependencies, so that it waits when one of them is reopened. Returns the numbers of those that it must wait for now.
local function add_dependencies(t, task_ids)
  local numbers = dependencies_of(t)
  local is_known = {}
  local returning = {}
  for _, number in ipairs(numbers) do is_known[number] = true end
  for _, task_id in ipairs(task_ids) do
    local other = find_task(task_id)
    if other and not would_be_circular(t, other) and #numbers < DEPENDENCIES_MAX then
      local must_wait = is_returning(other)
      if must_wait then returning[#returning + 1] = other.n end
      if not is_known[other.n] and (must_wait or other.status == 'completed') then
        is_known[other.n] = true
        numbers[#numbers + 1] = other.n
      end
    end
  end
  redis.call('HSET', k_task(t.n), 'deps', table.concat(numbers, ' '))
  index_dependencies(t)
  return returning
end

-- Returns an error unless a series matches the task's active pull request `p`, which can be nil.
local function refuse_other_series(series_name, c, p)
  if p and p.series == series_name then return nil end
  if is_pull_series(series_name) then
    return refuse(CONFLICT, 'the pull request of this branch has ended, or belongs to another task')
  end
  local has_landed_there = c.series == series_name and is_in_series(c)
  if p and not has_landed_there then
    return refuse(CONFLICT, 'the task belongs to a pull request; run: claudebench work --pull-requests')
  end
end

local function reply(c)
  correct_progress(c)
  local details, comments, output = unpack(redis.call('HMGET', k_changedetails(c.id), 'details', 'comments', 'output'))
  return {last_position(), cmsgpack.pack(c), details, comments, output, is_repeatable = true}
end

local update = cmsgpack.unpack(packed_update)
local t = find_task(update.task_id)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local s = load_series(update.series)
local c = change_of(t) or new_change(change_id_of(t), s.name, t)
local refusal = refuse_unless_holder(t, update.epoch) or refuse_series(s) or refuse_more_changes(c.listed_in and 0 or 1)
if refusal then return refusal end

-- An earlier revision can land after its worker has lost the task. The new holder's revision is then not needed.
local has_landed = c.state == 'landed' or c.state == 'merged'
if has_landed and c.landed_revision > c.dropped_revision then return reply(c) end
local p = active_pull_request_of(t)
refusal = refuse_other_series(s.name, c, p)
if refusal then return refusal end

if is_pull_series(s.name) then join_pull_request(t, p) end
local revision = math.max(c.revision, update.revision or 0)
local is_new_attempt = c.epoch ~= t.epoch
local is_transition = is_new_attempt or update.state ~= c.state or revision > c.revision
if is_new_attempt then c.queued_ms = nil end
if c.state == 'dropped' then c.subject = nil end -- the task starts afresh
if update.state ~= c.state then enter_state(c, update.state) end
c.epoch = t.epoch
c.series = s.name
c.title = title_of(t)
c.revision = revision
c.repairs = update.repairs or c.repairs
c.depends_on = update.depends_on or c.depends_on
c.missing = update.missing or c.missing
c.findings = update.findings or c.findings
c.reason = update.reason or c.reason
if update.is_repair ~= nil then c.is_repair = update.is_repair end
if is_transition then c.updated_ms = now_ms end
if is_in_queue(c) then c.queued_ms = c.queued_ms or now_ms else measure_wait(c) end
if is_transition and c.state == 'check_failed' then measure_check(update.details) end
local awaited = update.depends_on and add_dependencies(t, update.depends_on) or {}
store_series(s)
save_change(c, update.details)
if is_transition then emit_change(c, c.state, c.revision) end
for _, number in ipairs(awaited) do
  release_if_held(t, 'dependency reopened')
  wait_again(t, number)
end
return reply(c)
