-- reject: records that the user wants another revision, and reopens the task. A repeated call changes nothing.
--
-- uses  presence sweep task ownership changes change_records change_tasks decisions refuse event rejections
-- uses  pull_requests
-- KEYS  task
-- ARGV  given_ms actor meta packed_decision
-- Returns {position, record, line comments}.
-- A rejection does not decide whether a task continues without a dropped change or a cancelled part.
local function is_answered_by_rejection(t)
  if not t.options.is_asking or is_taken_over(t) then return false end
  return not cjson.decode(redis.call('HGET', k_task(t.n), 'result')).dropped -- see add_question
end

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
local comments, has_new_comment = collect_comments(c, decision.comments)
local packed_comments = cmsgpack.pack(comments)
if exceeds_comment_limits(comments) then
  return refuse(LIMIT, 'a revision can have 100 line comments with 100 kB in all; keep the rest for the next one',
    'reason', 'comments', 'limit', LINE_COMMENTS_MAX)
end

save_landed(c, decision)
local rejection = redis.sha1hex(packed_decision)
local is_same_rejection = c.state == 'rejected' and c.reason == decision.reason and c.rejected_revision == c.revision
-- An idle worker takes the task between two clicks.
local is_second_click = decision.digest and c.last_rejection == rejection and awaits_revision(c)
local is_repeated = (is_same_rejection or is_second_click) and not has_new_comment
if is_repeated and not finished(t) and not is_answered_by_rejection(t) then
  return {last_position(), cmsgpack.pack(c), packed_comments}
end
c.last_rejection = rejection
reject_change(c, t, {by = decision.by, reason = decision.reason, instruction = decision.reason, text = decision.text,
  comments = comments})
reset_rounds(t)
if is_answered_by_rejection(t) then resume_asking_task(t) end
return {emit_change(c, 'rejected', c.revision), cmsgpack.pack(c), packed_comments}
