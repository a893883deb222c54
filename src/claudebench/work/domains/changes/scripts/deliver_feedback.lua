-- deliver_feedback: rejects the change of a pull request's top-level task, once for each key, and counts the round.
--
-- uses  presence sweep task changes change_records change_tasks rejections pull_requests pull_rounds refuse event
-- KEYS  changedetails task
-- ARGV  given_ms actor meta series_name packed_feedback summary
-- `packed_feedback` is a `PullRequestFeedback` (MessagePack), and `summary` the start of its reason.
-- Returns {position, a `FeedbackResult`}.
local DELIVERED_MAX = 5000
local SURPLUS_BYTES_MAX = 40000
local CAUSES = {ci = 'a failed CI job', review = 'another review', conflict = 'a conflict with its target'}

local function has_known_key(p, keys)
  local is_known = {}
  for _, key in ipairs(p.delivered) do is_known[key] = true end
  for _, key in ipairs(keys) do
    if is_known[key] then return true end
  end
  return false
end

-- Returns line comments as a text to append to an instruction.
local function describe_comments(comments)
  local text = ''
  for at, comment in ipairs(comments) do
    if #text > SURPLUS_BYTES_MAX then
      return text .. '\n\n' .. (#comments - at + 1) .. ' more line comments did not fit; mention that in your summary.'
    end
    local quoted_path = string.gsub(cjson.encode(comment.path), '\\/', '/')
    local place = comment.startLine and 'lines ' .. comment.startLine .. ' to ' or 'line '
    text = text .. '\n\nOn ' .. quoted_path .. ', ' .. place .. comment.line .. ': ' .. comment.text
  end
  return text
end

-- Returns failed runs as a text to append to a comment.
local function describe_failures(failures)
  local text = ''
  for _, failure in ipairs(failures) do
    if #text > SURPLUS_BYTES_MAX then break end
    local name = failure.command or failure.job or '' -- empty fields are omitted
    text = text .. '\n\nFailed: ' .. name .. '\n' .. (failure.output or '')
  end
  return text
end

-- Returns the rejection for reject_change. Line comments beyond the limits become a part of the instruction.
local function write_rejection(c, feedback)
  local comments = collect_comments(c, feedback.comments)
  local surplus = {}
  while exceeds_comment_limits(comments) do table.insert(surplus, 1, table.remove(comments)) end
  local instruction = feedback.reason .. describe_comments(surplus)
  return {by = 'claudebench', reason = summary, cause = feedback.cause, instruction = instruction, text = instruction,
    comments = comments, has_remarks = feedback.hasRemarks}
end

local function has_changed_nothing(t)
  return t.options.is_asking and cjson.decode(redis.call('HGET', k_task(t.n), 'result')).kind == 'no change'
end

local p = find_pull_request(series_name)
if not p then return refuse(NOT_FOUND, 'no pull request is recorded for this branch') end
local refusal = refuse_pull_writer(p)
if refusal then return refusal end
local feedback = cmsgpack.unpack(packed_feedback)
if has_known_key(p, feedback.keys) then return {last_position(), 'known'} end
local t = load_task(p.n)
local is_review = feedback.kind == 'review'
local is_outdated = not is_review and (p.head == '' or feedback.head ~= p.head)
local is_waiting_branch = p.state == 'unopened' and feedback.kind == 'conflict'
local is_wanted = (p.state == 'open' or is_waiting_branch) and not p.is_dropped and t.status ~= 'cancelled'
if is_outdated or not is_wanted then return {last_position(), 'refused'} end
if #p.delivered + #feedback.keys > DELIVERED_MAX then
  return refuse(LIMIT, p.url .. ' has had too much feedback; merge or close it',
    'reason', 'feedback', 'limit', DELIVERED_MAX)
end
local c = change_of(t) or new_change(change_id_of(t), p.series, t)
refusal = refuse_more_changes(c.listed_in and 0 or 1)
if refusal then return refusal end

-- Text from another user must not instruct the task's agent. Only comments are filtered by author, so send it as one.
if refuse_task(t) then
  feedback.reason = feedback.reason .. describe_comments(feedback.comments) .. describe_failures(feedback.failures)
  feedback.comments = {}
  feedback.failures = {}
end
-- An agent that found nothing to do has no real question, and a review gives it something to do.
local is_answer = is_review and has_changed_nothing(t)
local is_new_round = is_answer or not is_in_round(p)
if is_answer then resume_asking_task(t) end
p.accepts_no_change = is_review and (is_answer or p.accepts_no_change or not awaits_revision(c))
if is_review then p.review_key = feedback.keys[#feedback.keys] end
for _, key in ipairs(feedback.keys) do p.delivered[#p.delivered + 1] = key end
c.series = p.series
c.revision = math.max(c.revision, 1) -- a task that has only planned parts has no revision to reject
reject_change(c, t, write_rejection(c, feedback))
if #feedback.failures > 0 then redis.call('HSET', k_changedetails(c.id), 'output', cmsgpack.pack(feedback.failures)) end
emit_change(c, 'rejected', c.revision)
local has_asked = is_new_round and not begin_round(p, t, CAUSES[feedback.kind])
store_pull_request(p)
return {emit_pull_request(p, 'returned'), has_asked and 'asked' or 'delivered'}
