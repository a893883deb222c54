-- confirm: finds the revisions that must not be published, just before a rebuild moves a branch.
--
-- flags  allow-oom
-- uses  presence sweep runs changes series event
-- ARGV  given_ms actor meta series_name term base revisions
-- `revisions` is a list of `ChangeRevision` (MessagePack). Returns {position, ids of the refused changes}.
local BASES_MAX = 20

local function is_accepted(candidate)
  local c = load_change(candidate.id)
  if not c then return not candidate.epoch end
  if candidate.epoch and not running_task(c.n, candidate.epoch) then return false end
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

local refused = {}
for _, candidate in ipairs(cmsgpack.unpack(revisions)) do
  if not is_accepted(candidate) then refused[#refused + 1] = candidate.id end
end
if base ~= '' then add_base(s) end
store_series(s)
return {last_position(), refused, is_repeatable = true}
