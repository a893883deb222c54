-- rejections: sends a change back to its agent, for the user or for the feedback on a pull request.
-- uses  changes change_records change_tasks instructions
-- KEYS  changedetails
local LINE_COMMENTS_MAX = 100 -- as in client/records/change.py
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

local function exceeds_comment_limits(comments)
  return #comments > LINE_COMMENTS_MAX or #cmsgpack.pack(comments) > LINE_COMMENTS_BYTES_MAX
end

-- Rejects the latest revision of task t's change, and reopens the task. The caller appends the event.
-- `rejection` has `by`, the `reason` that review shows, the `instruction` for the agent, and all line `comments`.
-- Its `text` is the overall comment, and feedback on a pull request also has a `cause`.
-- With `has_remarks`, the instruction has comments of a pull request's reviewers.
local function reject_change(c, t, rejection)
  if not awaits_revision(c) then redis.call('HDEL', k_changedetails(c.id), 'output') end
  c.rejected_revision = c.revision
  c.rejections = c.rejections + 1
  c.repairs = 0
  enter_state(c, 'rejected', rejection.reason)
  c.cause = rejection.cause
  save_change(c)
  redis.call('HSET', k_changedetails(c.id), 'comments', cmsgpack.pack(rejection.comments))
  local text = cjson.encode('The change was rejected in review: ' .. rejection.instruction)
  local _, number = add_instruction(t, rejection.by, text, rejection.has_remarks and 'remarks' or 'rejection')
  -- Review shows the text as the user's own, so a colleague's text stays a mere comment.
  if number then redis.call('HSET', k_changedetails(c.id), 'text', rejection.text) end
  send_back(t, 'change rejected')
end
