-- reject: records that the user wants another revision, and reopens the task. A repeated call changes nothing.
--
-- uses  presence sweep task ownership changes change_records change_tasks decisions refuse event
-- ARGV  given_ms actor meta packed_decision
-- Returns {position, record}.
local decision = cmsgpack.unpack(packed_decision)
local c, refusal = load_decided(decision)
if not c then return refusal end
local t = c.n and load_task(c.n)
if not t then
  local advice = is_closed_change(c) and 'create a new task' or 'to remove it: claudebench review drop ' .. c.id
  return refuse(CONFLICT, 'the change has no task, so no agent can revise it; ' .. advice)
end
refusal = refuse_more_changes(c.listed_in and 0 or 1)
if refusal then return refusal end

save_landed(c, decision)
local is_same_rejection = c.state == 'rejected' and c.reason == decision.reason and c.rejected_revision == c.revision
if is_same_rejection and not finished(t) and not t.options.is_asking then return {last_position(), cmsgpack.pack(c)} end
c.rejected_revision = c.revision
c.rejections = c.rejections + 1
c.repairs = 0
enter_state(c, 'rejected', decision.reason)
save_change(c)
add_comment(t.n, decision.by, cjson.encode('The change was rejected in review: ' .. decision.reason))
send_back(t, 'change rejected')
if t.options.is_asking then resume_asking_task(t) end
return {emit_change(c, 'rejected', c.revision), cmsgpack.pack(c)}
