-- issue_tasks: applies an issue's text and dependencies to its task.
-- uses  task issues dependencies ownership reopening split_tasks instructions refuse event
-- KEYS  task issues openissues children
--
-- A `text` is an unpacked `StoredIssueText` (issues.py).
local CYCLE_SEARCH_MAX = 1000 -- tasks

local function store_issue(issue)
  local key = issue_key(issue.repository, issue.number)
  redis.call('HSET', k_issues, key, cmsgpack.pack(issue))
  if issue.state == 'open' then
    redis.call('ZADD', k_openissues, issue.n, key)
  else
    redis.call('ZREM', k_openissues, key)
  end
end

local function emit_issue(issue, verb)
  return emit('issue.' .. verb, 't-' .. issue.n, cjson.encode({repository = issue.repository, number = issue.number,
    state = issue.state, digest = issue.digest}))
end

-- Returns a script's reply: {position, `IssueUpdate` as MessagePack}.
local function report_issue(issue, outcome, comments)
  return {last_position(), cmsgpack.pack({issue = describe_issue(issue), outcome = outcome, comments = comments or 0})}
end

local function includes(list, wanted)
  for _, value in ipairs(list) do
    if value == wanted then return true end
  end
  return false
end

-- Returns a task's number, followed by the numbers of its parts and of their parts.
local function with_parts(n)
  local numbers = {n}
  for _, parent in ipairs(numbers) do -- the list grows meanwhile
    for _, child in ipairs(redis.call('ZRANGE', k_children(parent), 0, 99)) do
      local part = load_task(child)
      if part and part.options.depth then numbers[#numbers + 1] = part.n end
    end
  end
  return numbers
end

-- Adds an instruction to an issue's task, and to its unfinished parts.
local function instruct_with_parts(issue, by, instruction)
  for _, n in ipairs(with_parts(issue.n)) do
    local t = load_task(n)
    if n == issue.n or not finished(t) then add_instruction(t, by, cjson.encode(instruction)) end
  end
end

-- Returns the tasks of the issues on which a text depends, unless these issues are closed.
local function dependency_tasks(repository, text)
  local numbers = {}
  for _, number in ipairs(text.dependencies) do
    local other = load_issue(issue_key(repository, number))
    local is_open = other and (other.state == 'open' or other.state == 'unlabelled')
    if is_open and load_task(other.n) then numbers[#numbers + 1] = other.n end
  end
  return numbers
end

-- Returns whether task t must not depend on task n, because n may already depend on t.
local function may_form_cycle(t, n)
  local reached = {n}
  local is_reached = {[n] = true}
  for _, number in ipairs(reached) do -- the list grows meanwhile
    if number == t.n or #reached > CYCLE_SEARCH_MAX then return true end
    for _, dependency in ipairs(dependencies_of({n = number})) do
      if not is_reached[dependency] then reached[#reached + 1] = dependency end
      is_reached[dependency] = true
    end
  end
  return false
end

local function add_dependency(t, n)
  local numbers = dependencies_of(t)
  numbers[#numbers + 1] = n
  redis.call('HSET', k_task(t.n), 'deps', table.concat(numbers, ' '))
  index_dependencies(t)
  if dependency_status(n, t) ~= 'completed' then wait_again(t, n) end
end

-- Replaces the dependencies that came from an issue. A task that is running or finished gains none.
local function set_issue_dependencies(t, issue, wanted)
  local kept = {}
  for _, n in ipairs(issue.dependencies) do
    if includes(wanted, n) then kept[#kept + 1] = n else remove_dependency(t, n) end
  end
  for _, n in ipairs(wanted) do
    if not includes(kept, n) and not may_form_cycle(t, n) then
      withdraw(t, '')
      if is_free(t) then
        add_dependency(t, n)
        kept[#kept + 1] = n
      end
    end
  end
  issue.dependencies = kept
end

-- Gives a task a text that a writer has written or the user has approved. A placeholder becomes a real task.
local function accept_text(issue, text, by)
  local t = load_task(issue.n)
  local was_placeholder = t.options.needs_approval
  issue.digest = text.digest
  t.options.needs_approval = nil
  redis.call('HDEL', k_task(t.n), 'unapproved')
  store_task(t, 'text', cjson.encode(text.title), 'description', cjson.encode(text.description))
  local patch = cjson.encode({text = text.title, description = text.description})
  local update = '"changed":["text","description"],"patch":' .. patch
  emit('task.updated', 't-' .. t.n, '{' .. task_fields(t) .. ',' .. update .. '}')
  set_issue_dependencies(t, issue, dependency_tasks(issue.repository, text))
  if was_placeholder and t.options.is_asking then
    drop_question(t)
    t.ready_ms = now_ms
    add_ready(t)
    store_task(t)
    emit('task.answered', 't-' .. t.n, '{' .. task_fields(t) .. '}')
  elseif t.status == 'in_progress' or (t.options.split_epoch and not finished(t)) then
    instruct_with_parts(issue, by, text.edit_notice) -- a running agent has the old text in its prompt
  end
end
