-- approve: records or withdraws the user's approval of a digest. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep persons changes change_records decisions refuse event
-- ARGV  given_ms actor meta id digest approved
-- `approved` is 1 or 0. Returns {position, record}.
local c, refusal = load_decided({id = id, digest = digest})
if not c then return refusal end
local approver = approved == '1' and person(calling_member()) or nil
if c.approved_by == approver then return {last_position(), cmsgpack.pack(c)} end
refusal = refuse_pull_change(c) or refuse_unmergeable(c, digest)
if refusal then return refusal end
if c.new_message and not c.new_message.problem then
  return refuse(CONFLICT, name_change(c) .. ' does not have its new commit message yet. ' ..
    'If nothing is running that can write it, type: claudebench review --web')
end

c.new_message = nil -- the user has given up the message that was refused
if approver then c.approved_by = approver else withdraw_approval(c) end
c.merge_problem = nil
save_change(c)
return {emit_change(c, approver and 'approved' or 'unapproved', c.landed_revision), cmsgpack.pack(c)}
