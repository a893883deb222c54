-- changes: the stored record of a change, which is the work of one task in the merge queue.
-- uses  clock task event
-- KEYS  changerecords changedetails openchanges serieschanges closedchanges queuedchanges finished
--
-- A change `c` has the fields of `ChangeRecord` (client/records/change.py), and these:
--   n, member       its task's number and user; nil without a task
--   number          its place in lists
--   epoch           the task's epoch when its holder last wrote the change
--   queued_ms       since when it has been queued or checking
--   is_repair       the state is `working`, and the agent repairs the change; nil if no worker has stated it
--   missing         the tasks that it builds on and that its series lacks, while its task asks about them
--   listed_in       the series whose list has it
--   details_revision, details_digest   the landed revision that the latest details describe, and its digest
--   earlier_revisions                  the other landed revisions whose details are kept, newest first
--   last_rejection  a hash of the last rejection, to recognise a double click

-- Must match `change_id_of` in client/records/change.py.
local function change_id_of(t)
  local CHANGE_ID_LENGTH = 12
  return string.sub(redis.sha1hex(string.format('t-%d %d', t.n, t.created_ms)), 1, CHANGE_ID_LENGTH)
end

local function load_change(change_id)
  local packed = redis.call('HGET', k_changerecords, change_id)
  return packed and cmsgpack.unpack(packed) or nil
end

-- Returns a task's change, or nil.
local function change_of(t)
  local c = load_change(change_id_of(t))
  if c and c.n == t.n then return c end
end

local function is_in_series(c) return c.landed_revision > math.max(c.removed_revision, c.merged_revision) end

local function awaits_revision(c) return c.rejected_revision > 0 and c.rejected_revision >= c.landed_revision end

local function is_being_restored(c) return c.restored_revision and c.restored_revision >= c.landed_revision end

local function accepts_revision(c, revision) return revision > math.max(c.rejected_revision, c.removed_revision) end

local function is_closed_change(c) return c.state == 'merged' or (c.state == 'dropped' and not c.is_unaccepted) end

local function is_in_queue(c) return c.state == 'queued' or c.state == 'checking' end

-- Returns whether a task must be kept, because the user has still to merge or drop its change.
local function has_unmerged_change(t)
  local c = change_of(t)
  if not c or is_closed_change(c) then return false end
  return c.landed_revision > 0 or c.dropped_revision > 0
end

local function unlist_change(c)
  redis.call('ZREM', k_openchanges, c.id)
  redis.call('ZREM', k_queuedchanges, c.id)
  if c.listed_in then redis.call('ZREM', k_serieschanges(c.listed_in), c.id) end
  c.listed_in = nil
end

local function delete_change(c)
  unlist_change(c)
  redis.call('ZREM', k_closedchanges, c.id)
  redis.call('HDEL', k_changerecords, c.id)
  redis.call('UNLINK', k_changedetails(c.id))
end

local function list_open_change(c)
  redis.call('ZREM', k_closedchanges, c.id)
  redis.call('PERSIST', k_changedetails(c.id))
  redis.call('ZADD', k_openchanges, c.number, c.id)
  redis.call('ZADD', k_serieschanges(c.series), c.number, c.id)
  c.listed_in = c.series
  if is_in_queue(c) then redis.call('ZADD', k_queuedchanges, c.queued_ms, c.id) end
end

-- Makes a change the newest closed one, and trims the older ones. The small records stay much longer than the details,
-- so that a drop still applies to a clone with an old landing branch.
local function list_closed_change(c)
  local CLOSED_CHANGES_MAX = 10000
  local CLOSED_DETAILS_MAX = 200
  local CLOSED_DETAILS_KEPT_MS = 604800000 -- 7 days
  local newest_score = redis.call('ZRANGE', k_closedchanges, -1, -1, 'WITHSCORES')[2] or 0
  redis.call('ZADD', k_closedchanges, newest_score + 1, c.id)
  redis.call('PEXPIRE', k_changedetails(c.id), CLOSED_DETAILS_KEPT_MS)
  local older = redis.call('ZREVRANGE', k_closedchanges, CLOSED_DETAILS_MAX, CLOSED_DETAILS_MAX)[1]
  if older then redis.call('UNLINK', k_changedetails(older)) end
  local oldest = redis.call('ZREVRANGE', k_closedchanges, CLOSED_CHANGES_MAX, CLOSED_CHANGES_MAX)[1]
  if oldest then delete_change(load_change(oldest)) end
  -- Retention takes a task off its list while the change is unmerged.
  local t = c.n and load_task(c.n)
  if t and finished(t) then redis.call('ZADD', k_finished, t.finished_ms, t.n) end
end

-- Saves a change and updates its lists.
local function store_change(c)
  if not is_in_queue(c) then c.queued_ms = nil end
  unlist_change(c)
  if is_closed_change(c) then list_closed_change(c) else list_open_change(c) end
  redis.call('HSET', k_changerecords, c.id, cmsgpack.pack(c))
end

local function withdraw_approval(c)
  c.approved_by = nil
  c.merge_requested_by = nil
end

local function enter_state(c, state, reason)
  if state ~= 'merged' then c.approved_by = nil end
  c.merge_requested_by = nil
  c.merge_problem = nil
  local is_closing = state == 'merged' or state == 'dropped'
  if c.new_message and (is_closing or c.new_message.problem) then c.new_message = nil end
  c.state = state
  c.reason = reason or ''
  c.cause = nil
  c.is_taken_over = false -- not nil, which marks the record of an older build
  c.is_repair = nil
  c.is_unaccepted = nil
  c.updated_ms = now_ms
end

-- Appends the event `change.<verb>` about a revision. Its subject is the task, if there is one.
local function emit_change(c, verb, revision, is_unaccepted)
  local payload = cjson.encode({id = c.id, taskId = c.task_id, series = c.series, title = c.title, state = c.state,
    revision = revision, reason = c.reason, unaccepted = is_unaccepted or nil})
  return emit('change.' .. verb, c.n and c.task_id or c.id, payload)
end

-- Records that no further revision of a change will come. This withdraws its rejection or its restoration.
local function keep_as_it_is(c)
  local state = 'set_aside'
  if c.landed_revision == 0 then -- its task has only planned parts
    state = 'working'
  elseif is_in_series(c) then
    state = 'landed'
  elseif c.dropped_revision >= c.landed_revision then
    state = 'dropped'
  elseif c.merged_revision >= c.landed_revision then
    state = 'merged'
  end
  c.rejected_revision = math.min(c.rejected_revision, math.max(c.landed_revision - 1, 0))
  c.restored_revision = nil
  local is_new_state = state ~= c.state
  if is_new_state then enter_state(c, state) end
  store_change(c)
  if is_new_state then emit_change(c, state, c.landed_revision) end
end
