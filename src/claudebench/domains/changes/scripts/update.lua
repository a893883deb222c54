-- update: records the progress of a change for its task's holder. A repeated call appends no event.
--
-- flags  allow-oom
-- uses  presence sweep task persons changes change_records series refuse event
-- KEYS  changedetails
-- ARGV  given_ms actor meta packed_update
-- `packed_update` is a `PackedUpdate` (MessagePack). Returns {position, record, details}.
local function refuse_unless_holder(t, epoch)
  if epoch ~= t.epoch then
    return refuse(STALE, 'the task has had another holder since this epoch', 'current', t.epoch)
  end
  if t.status == 'cancelled' then
    return refuse(CONFLICT, 'the task was cancelled; stop working on it', 'status', t.status, 'reason', 'cancelled')
  end
  if t.status ~= 'in_progress' then
    return refuse(CONFLICT, 'the task is ' .. t.status .. '; only its holder can update its change', 'status', t.status)
  end
  if t.owner == '' then return refuse_task(t) end
  return refuse_other(member_of(t.owner), 'the attempt at t-' .. t.n)
end

local update = cmsgpack.unpack(packed_update)
local t = find_task(update.task_id)
if not t then return refuse(NOT_FOUND, 'there is no such task') end
local s = load_series(update.series)
local c = change_of(t) or new_change(change_id_of(t), s.name, t)
local refusal = refuse_unless_holder(t, update.epoch) or refuse_series(s) or refuse_more_changes(c.listed_in and 0 or 1)
if refusal then return refusal end

local revision = math.max(c.revision, update.revision or 0)
local is_new_attempt = c.epoch ~= t.epoch
local is_transition = is_new_attempt or update.state ~= c.state or revision > c.revision
if is_new_attempt then c.queued_ms = nil end
if update.state ~= c.state then enter_state(c, update.state) end
c.epoch = t.epoch
c.series = s.name
c.title = title_of(t)
c.revision = revision
c.repairs = update.repairs or c.repairs
c.depends_on = update.depends_on or c.depends_on
c.reason = update.reason or c.reason
if is_transition then c.updated_ms = now_ms end
if is_in_queue(c) then c.queued_ms = c.queued_ms or now_ms else measure_wait(c) end
if is_transition and c.state == 'check_failed' then measure_check(update.details) end
store_series(s)
save_change(c, update.details)
if is_transition then emit_change(c, c.state, c.revision) end
local details = redis.call('HGET', k_changedetails(c.id), 'details')
return {last_position(), cmsgpack.pack(c), details, is_repeatable = true}
