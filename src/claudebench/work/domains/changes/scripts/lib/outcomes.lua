-- outcomes: applies what a rebuild or a review has found in git to a change.
-- uses  task persons changes change_records change_tasks series pull_requests pull_rounds
--
-- An `outcome` is an unpacked `PackedOutcome` (store.py).

-- Returns an error unless the caller may decide about a change. One without a task belongs to its series.
local function refuse_change(c)
  if c.n then return refuse_other(c.member, c.task_id) end
  return refuse_series(load_series(c.series))
end

-- Returns the change that an outcome is about. An unknown one is new, and not saved yet.
local function change_for(outcome, series_name)
  local t = find_task(outcome.task_id)
  if t and change_id_of(t) == outcome.id then return change_of(t) or new_change(outcome.id, series_name, t) end
  local c = load_change(outcome.id) or new_change(outcome.id, series_name, nil)
  if c.title == '' then c.title = outcome.title end
  return c
end

-- Returns whether an outcome must be ignored: it is from the branch of a merged or closed pull request, or from a copy
-- of the change. Only the task's holder moves a change into a pull request, or out of one.
local function is_from_other_branch(c, outcome, series_name)
  if is_ended_series(series_name) then return true end
  if outcome.state == 'merged' or not c.n or c.series == series_name then return false end
  return is_pull_series(c.series) or is_pull_series(series_name)
end

-- Each of the next two functions returns the verb of the event to append, or nil if the outcome was known.
local function apply_merge(c, outcome)
  if c.merged_revision >= outcome.revision then return nil end
  c.merged_revision = outcome.revision
  c.merged_into = outcome.merged_into
  if c.state == 'dropped' then
    c.is_unaccepted = true
  elseif outcome.revision == c.landed_revision and not awaits_revision(c) and not is_being_restored(c) then
    enter_state(c, 'merged', outcome.reason)
  end
  return 'merged'
end

local function apply_removal(c, outcome)
  if c.removed_revision >= outcome.revision then return nil end
  c.removed_revision = c.revision
  local t = c.n and load_task(c.n)
  local can_return = t and t.status ~= 'cancelled'
  local state = outcome.state
  if state == 'evicted' and not can_return then state = 'set_aside' end
  enter_state(c, state, outcome.reason)
  return state
end

-- Applies an outcome to the table `c`, and writes nothing. Returns the verb of the event to append, or nil.
local function apply_outcome(c, outcome, series_name)
  local is_newly_landed = outcome.revision > c.landed_revision
  c.revision = math.max(c.revision, outcome.revision)
  c.landed_revision = math.max(c.landed_revision, outcome.revision)
  if is_newly_landed then c.is_unpushed = nil end
  local is_latest = outcome.revision == c.landed_revision
  if is_latest and outcome.commits[1] then c.commits = outcome.commits end
  if is_latest and outcome.overlaps then c.overlaps = outcome.overlaps end
  if outcome.state == 'merged' then return apply_merge(c, outcome) end
  if outcome.state ~= 'landed' then return apply_removal(c, outcome) end
  if is_latest and c.series ~= series_name then
    c.series = series_name
    c.merge_requested_by = nil -- it was meant for another target
  end
  if not is_newly_landed then return nil end
  if accepts_revision(c, outcome.revision) then enter_state(c, 'landed', outcome.reason) end
  return 'landed'
end

-- Saves a change after apply_outcome, which has returned `verb`. Returns the verb for emit_outcome, or nil.
local function save_outcome(c, outcome, verb)
  if verb == 'landed' and c.state == 'landed' then
    measure_wait(c)
    measure_check(outcome.details)
  end
  local is_latest = outcome.revision == c.landed_revision
  local former_digest = c.digest
  -- The next revision is shown as its difference from the rejected one, so a forged diff would hide lines.
  local is_frozen = outcome.revision <= c.rejected_revision and (c.details_revision or c.earlier_revisions)
  save_change(c, is_latest and not is_frozen and outcome.details or nil)
  if not verb and c.digest ~= former_digest then verb = 'refreshed' end
  if verb == 'landed' then outdate_head(c) end
  return verb
end

local function emit_outcome(c, outcome, verb)
  local is_unaccepted = verb == 'merged' and (c.state == 'dropped' or awaits_revision(c))
  emit_change(c, verb, outcome.revision, is_unaccepted)
end
