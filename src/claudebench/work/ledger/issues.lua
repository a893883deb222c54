-- issues: the stored record that links an issue on a forge to its task. It outlives the task.
-- uses  task
-- KEYS  task issues
--
-- An issue has the fields of `IssueRecord` (client/records/issue.py) that are not about its task, and these:
--   n             its task's number
--   updated_at    the forge's time of the newest version that was imported
--   digest        identifies the text that the task has
--   dependencies  the numbers of the tasks on which that text depends
--   cancelled     {n, epoch} of each task that was cancelled because the issue was closed or unlabelled

local function issue_key(repository, number) return string.format('%s#%d', repository, number) end

local function load_issue(key)
  local packed = key and redis.call('HGET', k_issues, key)
  return packed and cmsgpack.unpack(packed) or nil
end

-- Returns the issue of a task or of a part, or nil.
local function issue_of(t)
  local root = t and root_of(t)
  return root and load_issue(redis.call('HGET', k_task(root.n), 'issue'))
end

-- Returns an issue as an `IssueRecord`.
local function describe_issue(issue)
  local t = load_task(issue.n)
  return {repository = issue.repository, number = issue.number, url = issue.url, reference = issue.reference,
    member = issue.member, state = issue.state, labels = issue.labels, isPinned = issue.is_pinned,
    taskId = 't-' .. issue.n, taskStatus = t and t.status or 'gone',
    needsApproval = t and t.options.needs_approval or false,
    hasUnapprovedText = redis.call('HEXISTS', k_task(issue.n), 'unapproved') == 1}
end
