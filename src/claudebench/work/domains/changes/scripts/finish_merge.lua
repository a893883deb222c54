-- finish_merge: ends the caller's merge requests, and records whether a clone's local target has the changes.
--
-- flags  allow-oom
-- uses  presence sweep persons changes change_records outcomes series event
-- ARGV  given_ms actor meta series_name clone problem revisions
-- `revisions` is a list of `ChangeRevision` (MessagePack). `problem` is '' after a merge. Returns {position}.

local function may_finish(c, revision)
  if not c or c.series ~= series_name or c.landed_revision ~= revision or not is_in_series(c) then return false end
  if c.merge_requested_by then return c.merge_requested_by == person(calling_member()) end
  return not is_shared(series_name) or not refuse_change(c)
end

local function record_unpushed(c)
  -- A clone's own series has nothing to push, and no executor would correct the record.
  if c.is_unpushed or not is_shared(series_name) then return end
  c.is_unpushed = true
  c.merge_clone = clone
  c.merge_requested_by = nil
  c.merge_problem = nil
  save_change(c)
  emit_change(c, 'merged_locally', c.landed_revision)
end

local function record_problem(c)
  if c.merge_problem == problem or (c.merge_clone or clone) ~= clone then return end
  c.is_unpushed = nil
  c.merge_clone = nil
  c.merge_requested_by = nil
  c.merge_problem = problem
  save_change(c)
  emit_change(c, 'merge_failed', c.landed_revision)
end

local refusal = refuse_series(load_series(series_name))
if refusal then return refusal end

for _, candidate in ipairs(cmsgpack.unpack(revisions)) do
  local c = load_change(candidate.id)
  if may_finish(c, candidate.revision) then
    if problem == '' then record_unpushed(c) else record_problem(c) end
  end
end
return {last_position(), is_repeatable = true}
