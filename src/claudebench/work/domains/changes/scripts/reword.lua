-- reword: records the commit message that the user wants for a landed change. It replaces an earlier request.
--
-- uses  presence sweep persons changes change_records decisions refuse event
-- ARGV  given_ms actor meta id digest message
-- Returns {position, record}.
local function refuse_rewording(c)
  if is_pull_series(c.series) then
    return refuse(CONFLICT, c.task_id .. ' is in a pull request. Edit its title and description on the forge. ' ..
      'To replace the commit message too, type: claudebench task takeover ' .. c.task_id .. ' --submit -m MESSAGE',
      'reason', 'pullRequest')
  end
  return refuse_requester(c, 'reword') or refuse_unmergeable(c, digest)
end

local c, refusal = load_decided({id = id, digest = digest})
if not c then return refusal end
refusal = refuse_rewording(c)
if refusal then return refusal end

withdraw_approval(c)
c.merge_problem = nil
c.new_message = {text = message, by = person(calling_member())}
save_change(c)
return {emit_change(c, 'reword_requested', c.landed_revision), cmsgpack.pack(c)}
