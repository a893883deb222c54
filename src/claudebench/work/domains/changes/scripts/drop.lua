-- drop: records that a change must never be merged, and cancels its task. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep task changes change_records dropped_tasks series decisions refuse event pull_requests
-- uses  pull_endings
-- KEYS  task
-- ARGV  given_ms actor meta packed_decision
-- Returns {position, record}.
local PENDING_DROPS_MAX = 1000 -- as many as a series has commits

-- Leaves the rest of a drop to the next process that has the series' turn. Returns false if too many drops wait.
local function add_pending_drop(c)
  local s = load_series(c.series)
  s.pending_drops = s.pending_drops or {}
  if #s.pending_drops >= PENDING_DROPS_MAX then return false end
  table.insert(s.pending_drops, c.id)
  store_series(s)
  return true
end

local decision = cmsgpack.unpack(packed_decision)
local c, refusal = load_decided(decision)
if not c then return refusal end
if c.state == 'merged' or (decision.digest and c.is_unpushed) then
  return refuse(CONFLICT, 'the change is already merged; reject it to have it corrected', 'state', c.state)
end
local t = c.n and load_task(c.n)
local p = t and active_pull_request_of(t)
if p and p.series ~= c.series then p = nil end
if p and p.n ~= t.n and is_in_series(c) then
  return refuse(CONFLICT, 'the change shares a pull request with ' .. p.task_id ..
    '. Reject it to have it removed, or drop them all: claudebench review drop ' .. p.task_id)
end

save_landed(c, decision)
-- Commits never leave a pull request's branch, so a retry needs another one, even before this one is closed.
if p and p.n == t.n and has_unmerged_work(p) then
  p.is_dropped = true
  store_pull_request(p)
  redis.call('HSET', k_task(p.n), 'pullRequest', p.previous)
  drop_pull_work(p, decision.reason ~= '' and decision.reason or cjson.decode(DROPPED))
  return {last_position(), cmsgpack.pack(load_change(c.id))}
end
local is_task_ended = not t or finished(t)
if is_closed_change(c) and is_task_ended then return {last_position(), cmsgpack.pack(c)} end
if c.state == 'probably_merged' and is_task_ended then -- the user confirms the merge
  c.merged_revision = c.landed_revision
  enter_state(c, 'merged')
  save_change(c)
  return {emit_change(c, 'merged', c.landed_revision), cmsgpack.pack(c)}
end
-- A caller with a digest has seen only the record. Git may show that the user has merged the change by hand.
local is_pending = decision.digest and is_in_series(c) and add_pending_drop(c)
-- The target has unaccepted work, so a completed task stays completed.
local keeps_task = not t or (c.is_unaccepted and is_task_ended) or (is_pending and t.status == 'completed')
if not keeps_task then drop_task(t) end
drop_change(c, decision.reason)
if t then delete_pull_if_empty(t) end
return {last_position(), cmsgpack.pack(c)}
