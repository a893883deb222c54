-- confirm: finds the revisions that must not be published, just before a rebuild moves a branch.
--
-- flags  allow-oom
-- uses  presence sweep persons runs changes series event instructions pull_requests
-- ARGV  given_ms actor meta series_name term base revisions clone
-- `revisions` is a list of `ChangeRevision` (MessagePack). Returns {position, ids of the refused changes}.
local BASES_MAX = 20

-- Returns whether the caller's user still wants this digest merged, and no other clone has begun to merge it.
local function is_merge_requested(c, digest)
  if not c or c.digest ~= digest or not c.approved_by then return false end
  return c.merge_requested_by == person(calling_member()) and (c.merge_clone or clone) == clone
end

-- After a kill, only this clone knows whether its target has moved.
local function reserve_merge(change_id)
  local c = load_change(change_id)
  c.merge_clone = clone
  store_change(c)
end

local function is_accepted(candidate)
  local c = load_change(candidate.id)
  if candidate.digest and not is_merge_requested(c, candidate.digest) then return false end
  if not c then return not candidate.epoch end
  if candidate.epoch then
    local t = running_task(c.n, candidate.epoch)
    if not t or has_unread_instruction(t) then return false end
  end
  return accepts_revision(c, candidate.revision)
end

local function add_base(s)
  local bases = {base}
  for _, earlier in ipairs(s.bases) do
    if earlier ~= base and #bases < BASES_MAX then bases[#bases + 1] = earlier end
  end
  s.bases = bases
end

local s = load_series(series_name)
local refusal = refuse_series(s) or refuse_term(s, term)
if refusal then return refusal end

local candidates = cmsgpack.unpack(revisions)
local has_ended = is_ended_series(series_name)
local refused = {}
for _, candidate in ipairs(candidates) do
  if has_ended or not is_accepted(candidate) then refused[#refused + 1] = candidate.id end
end
if #refused == 0 then
  for _, candidate in ipairs(candidates) do
    if candidate.digest then reserve_merge(candidate.id) end
    -- The same script checks and closes, so an instruction either stops the landing or is reported as too late.
    if candidate.epoch then close_instructions(load_task(load_change(candidate.id).n)) end
  end
end
if base ~= '' then add_base(s) end
store_series(s)
return {last_position(), refused, is_repeatable = true}
