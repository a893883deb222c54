-- issue_import: creates an open issue's task once, or brings it up to date. A repeated call changes nothing.
--
-- uses  presence sweep new_task issues issue_tasks ownership reopening refuse event
-- KEYS  task issues asking done
-- ARGV  given_ms actor meta packed_issue by queue_max aging_setting task
-- `packed_issue` is a `PackedIssue`. Returns {position, `IssueUpdate` as MessagePack}.
local ISSUES_MAX = 200000
local LABELS_MAX = 16
local COMMENT_KEYS_MAX = 500

local function ask_for_approval(t)
  local text = 'An outsider wrote this issue, so no agent gets its text until you have read and approved it.'
  local question = cjson.encode({at = now_ms, kind = 'outsider', by = 'claudebench', text = text})
  remove_ready(t)
  t.options.is_asking = true
  t.options.needs_approval = true
  store_task(t, 'result', question)
  redis.call('ZADD', k_asking, t.n, t.n)
  emit('task.asked', 't-' .. t.n, '{' .. task_fields(t) .. ',"result":' .. question .. '}')
end

-- Creates the task, and returns the issue's record, or nil and an error.
local function create(seen)
  if redis.call('HLEN', k_issues) >= ISSUES_MAX then
    return nil, refuse(LIMIT, 'this workspace has imported too many issues; use task.create', 'limit', ISSUES_MAX)
  end
  local new = cmsgpack.unpack(task)
  local dependencies = dependency_tasks(seen.repository, seen.text)
  new.depends_on = table.concat(dependencies, ' ')
  local refusal = refuse_tasks({new}, queue_max)
  if refusal then return nil, refusal end
  local _, n = new_tasks({new}, {''}, aging_setting)
  redis.call('HSET', k_task(n), 'issue', issue_key(seen.repository, seen.number))
  if not seen.is_from_writer then ask_for_approval(load_task(n)) end
  return {repository = seen.repository, number = seen.number, url = seen.url, reference = seen.reference, n = n,
    member = calling_member(), labels = {}, cancelled = {}, dependencies = dependencies,
    digest = seen.is_from_writer and seen.text.digest or ''}
end

-- Reopens the tasks that issue_withdraw has cancelled, unless they were retried since. Returns whether there were any.
local function revive(issue)
  local revived = {}
  for _, cancelled in ipairs(issue.cancelled) do
    local t = load_task(cancelled.n)
    local is_former_part = t and t.options.depth and not root_of(t).options.split_epoch -- the task starts afresh
    if t and t.status == 'cancelled' and t.epoch == cancelled.epoch and not is_former_part then
      reopen(t)
      revived[#revived + 1] = t.n
    end
  end
  -- Only now: a part that is still cancelled would count as dropped.
  for _, n in ipairs(revived) do
    local t = load_task(n)
    renew_dependencies(t)
    if t.options.needs_approval then ask_for_approval(t) end
  end
  issue.cancelled = {}
  return #revived > 0
end

-- Applies a writer's text, or keeps an outsider's for the user. Returns whether the task has changed.
local function update_text(issue, seen)
  if seen.text.digest == issue.digest then
    redis.call('HDEL', k_task(issue.n), 'unapproved')
    return false
  end
  if seen.is_from_writer then
    accept_text(issue, seen.text, by)
  else
    redis.call('HSET', k_task(issue.n), 'unapproved', cmsgpack.pack(seen.text))
  end
  return seen.is_from_writer
end

-- Adds the comments that the task has not had yet, and returns their number.
local function deliver(issue, comments)
  local packed = redis.call('HGET', k_task(issue.n), 'issueComments')
  local keys = packed and cmsgpack.unpack(packed) or {}
  local count = 0
  for _, comment in ipairs(comments) do
    if not includes(keys, comment.key) then
      instruct_with_parts(issue, by, comment.text)
      keys[#keys + 1] = comment.key
      count = count + 1
    end
  end
  while #keys > COMMENT_KEYS_MAX do table.remove(keys, 1) end
  if count > 0 then redis.call('HSET', k_task(issue.n), 'issueComments', cmsgpack.pack(keys)) end
  return count
end

-- Returns whether an issue's task was deleted undone, and is wanted again.
local function needs_new_task(issue, seen)
  local is_lost = not load_task(issue.n) and redis.call('GETBIT', k_done, issue.n) == 0
  return is_lost and (#issue.cancelled > 0 or seen.is_pinned)
end

local seen = cmsgpack.unpack(packed_issue)
local issue = load_issue(issue_key(seen.repository, seen.number))
local is_outdated = issue and seen.updated_at < issue.updated_at
if is_outdated then return report_issue(issue, 'unchanged') end
local outcome = 'unchanged'
if not issue or needs_new_task(issue, seen) then
  local refusal
  issue, refusal = create(seen)
  if refusal then return refusal end
  outcome = 'created'
elseif issue.member ~= calling_member() then -- text that one user has sent must not run on another's machine
  return report_issue(issue, 'unchanged')
elseif revive(issue) then
  outcome = 'revived'
end

local was_open = issue.state == 'open'
issue.state = 'open'
issue.updated_at = seen.updated_at
issue.is_pinned = issue.is_pinned or seen.is_pinned
if seen.label ~= '' and not includes(issue.labels, seen.label) then table.insert(issue.labels, 1, seen.label) end
issue.labels[LABELS_MAX + 1] = nil
local comments = 0
if load_task(issue.n) then
  if update_text(issue, seen) and outcome == 'unchanged' then outcome = 'edited' end
  comments = deliver(issue, seen.comments)
end
store_issue(issue)
if not was_open then emit_issue(issue, 'imported') end
return report_issue(issue, outcome, comments)
