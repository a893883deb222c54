-- request_merge: records that the user wants approved changes merged: all, or none. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep persons changes change_records outcomes series decisions refuse event
-- ARGV  given_ms actor meta packed_changes
-- `packed_changes` is a list of `ReviewedChange` (MessagePack). Returns {position, the user's name}.

local function refuse_without_approval(c)
  if c.approved_by then return nil end
  return refuse(CONFLICT, name_change(c) .. ' is not approved; approve it first')
end

local user = person(calling_member())
local requested = {}
local is_listed = {}
for _, reviewed in ipairs(cmsgpack.unpack(packed_changes)) do
  local c = find_change(reviewed.id)
  if not c then return refuse_unknown(reviewed.id) end
  local refusal = refuse_requester(c, 'merge') or refuse_pull_change(c) or refuse_stale(c, reviewed.digest)
  if refusal then return refusal end
  local is_repeated = is_listed[c.id] or c.merge_requested_by or c.state == 'merged' or c.is_unpushed
  if not is_repeated then
    refusal = refuse_unmergeable(c, reviewed.digest) or refuse_without_approval(c)
    if refusal then return refusal end
    is_listed[c.id] = true
    requested[#requested + 1] = c
  end
end

for _, c in ipairs(requested) do
  c.merge_requested_by = user
  c.merge_problem = nil
  c.merge_clone = nil
  save_change(c)
  emit_change(c, 'merge_requested', c.landed_revision)
end
return {last_position(), user}
