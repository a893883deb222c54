-- record: records the outcomes of a rebuild, and reopens the tasks of evicted changes. Safe to repeat.
--
-- flags  allow-oom
-- uses  presence sweep task persons changes change_records outcomes series event pull_requests pull_rounds
-- ARGV  given_ms actor meta series_name term packed_outcomes packed_passed
-- The last two arguments are MessagePack: a list of `PackedOutcome`, and a text or nil.
-- Returns {position, ids of the changes that the caller may not write}.

local function may_record(c)
  if not refuse_change(c) then return true end
  if c.number then return c.series == series_name end
  -- Without this condition, an invented eviction could reopen any task of a colleague.
  local t = load_task(c.n)
  return t.owner ~= '' and member_of(t.owner) == calling_member()
end

local function record_outcome(c, outcome)
  local verb = save_outcome(c, outcome, apply_outcome(c, outcome, series_name))
  if verb == 'evicted' then return_evicted(load_task(c.n)) end
  local merged_task = verb == 'merged' and c.n and is_pull_series(c.series) and load_task(c.n)
  if merged_task then delete_pull_if_empty(merged_task) end
  if verb then emit_outcome(c, outcome, verb) end
end

local s = load_series(series_name)
local outcomes = cmsgpack.unpack(packed_outcomes)
local opened = 0
for _, outcome in ipairs(outcomes) do
  local preview = change_for(outcome, s.name)
  apply_outcome(preview, outcome, s.name)
  if not preview.listed_in and not is_closed_change(preview) then opened = opened + 1 end
end
local refusal = refuse_series(s) or refuse_term(s, term) or refuse_more_changes(opened)
if refusal then return refusal end

-- A commit can name anybody's change. An error would let that one commit stop every rebuild.
local ignored = {}
for _, outcome in ipairs(outcomes) do
  local c = change_for(outcome, s.name)
  if may_record(c) and not is_from_other_branch(c, outcome, s.name) then
    record_outcome(c, outcome)
  else
    ignored[#ignored + 1] = c.id
  end
end
s.passed = cmsgpack.unpack(packed_passed) or s.passed
store_series(s)
return {last_position(), ignored, is_repeatable = true}
