-- reject: records that the user wants another revision, and reopens the task. A repeated call changes nothing.
--
-- uses  presence sweep task ownership changes change_records change_tasks decisions refuse event instructions
-- KEYS  changedetails
-- ARGV  given_ms actor meta packed_decision
-- Returns {position, record, line comments}.
local LINE_COMMENTS_MAX = 100 -- as in work/change.py
local LINE_COMMENTS_BYTES_MAX = 100000

local function identify_comment(comment)
  return cmsgpack.pack(comment.path, comment.side, comment.line, comment.text)
end

-- Returns the line comments that no revision has answered yet, followed by the new ones, and whether any is new.
local function collect_comments(c, sent)
  local packed = awaits_revision(c) and redis.call('HGET', k_changedetails(c.id), 'comments')
  local comments = packed and cmsgpack.unpack(packed) or {}
  local earlier_count = #comments
  local is_known = {}
  for _, comment in ipairs(comments) do is_known[identify_comment(comment)] = true end
  for _, comment in ipairs(sent) do
    if not is_known[identify_comment(comment)] then comments[#comments + 1] = comment end
  end
  return comments, #comments > earlier_count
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
if #comments > LINE_COMMENTS_MAX or #packed_comments > LINE_COMMENTS_BYTES_MAX then
  return refuse(LIMIT, 'a revision can have 100 line comments with 100 kB in all; keep the rest for the next one',
    'reason', 'comments', 'limit', LINE_COMMENTS_MAX)
end

save_landed(c, decision)
local rejection = redis.sha1hex(packed_decision)
local is_same_rejection = c.state == 'rejected' and c.reason == decision.reason and c.rejected_revision == c.revision
-- An idle worker takes the task between two clicks.
local is_second_click = decision.digest and c.last_rejection == rejection and awaits_revision(c)
local is_repeated = (is_same_rejection or is_second_click) and not has_new_comment
if is_repeated and not finished(t) and not t.options.is_asking then
  return {last_position(), cmsgpack.pack(c), packed_comments}
end
c.last_rejection = rejection
c.rejected_revision = c.revision
c.rejections = c.rejections + 1
c.repairs = 0
enter_state(c, 'rejected', decision.reason)
save_change(c)
redis.call('HSET', k_changedetails(c.id), 'comments', packed_comments)
add_instruction(t, decision.by, cjson.encode('The change was rejected in review: ' .. decision.reason))
send_back(t, 'change rejected')
if t.options.is_asking and not is_taken_over(t) then resume_asking_task(t) end
return {emit_change(c, 'rejected', c.revision), cmsgpack.pack(c), packed_comments}
