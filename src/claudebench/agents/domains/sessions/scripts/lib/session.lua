-- session: the work of an agent session.
-- uses  task refuse agent_sessions claiming clock path_leases runs instructions
-- KEYS  held work session ready inst task comments unwatched

-- The tasks that an agent session works on.
-- Defines current_tasks(i) -> tasks in progress, most urgent first; choose(i, n) -> the task n, or for '' the one that
-- i works on or worked on last, or nil and an error; remember(i, kind, text), where `text` is a JSON string; and
-- set_work(i, field, value, ...), which changes fields of work:i. acting_for(i, n) returns the session of a subagent if
-- the subagent ends or annotates the task of its session, else i. Without `n`, a subagent that had a task of its own
-- means that one, so that a repeated call does not end another task.
local HELD_MAX = 1000
local WORK_KEPT_MS = 604800000
local function current_tasks(i)
  local tasks = {}
  for _, n in ipairs(redis.call('ZRANGE', k_held(i), 0, HELD_MAX - 1)) do
    local t = load_task(n)
    if t.status == 'in_progress' then tasks[#tasks + 1] = t end
  end
  return tasks
end

local function acting_for(i, n)
  local parent = string.match(i, '^(.+)%.%d+$')
  if not parent or redis.call('EXISTS', k_session(i), k_session(parent)) < 2 then return i end
  local t = n ~= '' and load_task(n)
  if t and t.owner == parent then return parent end
  if n == '' and redis.call('HEXISTS', k_work(i), 'task') == 0 and current_tasks(parent)[1] then return parent end
  return i
end

local function choose(i, n)
  if n == '' then
    local tasks = current_tasks(i)
    local names = {}
    for at, t in ipairs(tasks) do names[at] = 't-' .. t.n end
    if tasks[2] then
      return nil, refuse(CONFLICT, 'you work on ' .. table.concat(names, ', ') .. '; pass the `id` of one of them')
    end
    if tasks[1] then return tasks[1] end
    n = redis.call('HGET', k_work(i), 'task')
    if not n then return nil, refuse(CONFLICT, 'you work on no task; call next_task to take one') end
  end
  local t = load_task(n)
  if t then return t end
  return nil, refuse(NOT_FOUND, 'there is no task t-' .. n .. ' any more; call list_tasks to see the others')
end

local function remember(i, kind, text)
  add_to_memory(i, '{"at":' .. string.format('%d', now_ms) .. ',"kind":"' .. kind .. '","text":' .. text .. '}')
end

local function set_work(i, ...)
  redis.call('HSET', k_work(i), ...)
  redis.call('PEXPIRE', k_work(i), WORK_KEPT_MS)
end

-- Defines comments_for(n, i) -> a task's comments, without instructions and guests other than i's member.
local function comments_for(n, i)
  local comments = {}
  local reader = person(member_of(i))
  for _, comment in ipairs(redis.call('LRANGE', k_comments(n), 0, -1)) do
    local guest = string.match(comment, '^{"at":%d+,"guest":"([^"]+)"')
    local is_for_reader = not guest or guest == reader
    if is_for_reader and not instruction_number(comment) then comments[#comments + 1] = comment end
  end
  return comments
end

-- Returns the running task whose worker has started session i as its agent, or nil.
local function worker_task_of(i)
  local t = running_task(started_for(i))
  if t and reader_of(t) == i then return t end
end

-- Returns the tasks whose instructions go to session i.
local function tasks_read_by(i)
  local tasks = current_tasks(i)
  tasks[#tasks + 1] = worker_task_of(i)
  return tasks
end

local function prompt_code(t)
  local progress = load_progress(t)
  return progress.epoch == t.epoch and progress.code or ''
end

-- Returns a task's instructions with the numbers `first` to `last` for session i, oldest first. Each is a row of
-- {comment, the code of the agent's prompt or '', the task's user if the session has another one or ''}.
local function instruction_rows(t, i, first, last)
  local rows = {}
  local code = prompt_code(t)
  local colleague = member_in(t.sig) ~= member_of(i) and person(member_in(t.sig)) or ''
  for _, comment in ipairs(redis.call('LRANGE', k_comments(t.n), 0, -1)) do
    local number = instruction_number(comment)
    if number and number >= first and number <= last then table.insert(rows, 1, {comment, code, colleague}) end
  end
  return rows
end

-- Defines join_run(i, n), for a session that a worker has started for the task n.
local function join_run(i, n)
  local t = load_task(n)
  set_work(i, 'startedFor', n .. ' ' .. (t and t.epoch or 0))
  if not t or member_of(t.owner) ~= member_of(i) then return end
  local has_no_process = redis.call('HGET', k_session(i), 'process') == ''
  if has_no_process and t.status == 'in_progress' then redis.call('ZADD', k_unwatched, n, i) end
  if is_helper(i, n) then return end -- it must not take the agent's instructions
  local progress = load_progress(t)
  local has_prompt = prompt_code(t) ~= ''
  if progress.sent > 0 and not has_prompt and reader_of(t) ~= i then
    progress.sent = 0
    store_progress(t, progress)
  end
  if progress.count > math.min(progress.sent, progress.delivered) then notify_reader(i, t) end
  redis.call('HSET', k_task(n), 'agent', t.epoch .. ' ' .. i)
  local run = load_run(t)
  run.session = i
  store_run(t, run)
end

-- Offers of tasks to a session that works through the list.
-- Defines wants_task(i), whether i has no task and has taken up its last offer; and offer_task(i, t).
local function wants_task(i)
  local keep_going, offered = unpack(redis.call('HMGET', k_work(i), 'keepGoing', 'offered'))
  return keep_going == '1' and not offered and not current_tasks(i)[1]
end

local function offer_task(i, t)
  set_work(i, 'offered', t.n)
  redis.call('HSET', k_task(t.n), 'offered', now_ms)
end

-- Prefers tasks that an instance has neither failed nor given back.
-- Defines pick_untried(i, limits) -> t, was_tried. If i has tried the most urgent task, it finds another one among the
-- UNTRIED_CHECKED most urgent ones that need no role. Without this, an agent that works alone would get the same task
-- for ever. own_sig(i) is the queue of these tasks.
local UNTRIED_CHECKED = 50
local function own_sig(i) return member_of(i) ~= '' and '~' .. member_of(i) or '' end
local function has_tried(t, i)
  for _, denied in ipairs(t.deny) do
    if denied == i then return true end
  end
  return false
end

local function pick_untried(i, limits)
  local t = pick(i, limits)
  if not t or t.owner ~= '' or not has_tried(t, i) then return t, false end
  local sig = own_sig(i)
  for _, n in ipairs(redis.call('ZRANGE', k_ready(sig), 0, UNTRIED_CHECKED - 1)) do
    local other = load_task(n)
    if not has_tried(other, i) then return other, false end
  end
  return t, true
end

-- What an agent session does now.
-- Defines session_row(i) -> {i, details, process, state, activity, since, seen, calling, ended, plan, awaited, n, text,
-- deadlock, kind of activity, its subject, 1 if a worker has started it}.
-- Missing values are ''. `seen` is the ms of its last hook, `calling` is 1 if a tool call ran then,
-- `awaited` is a file that another session has. The text of its task n can be cut off. `deadlock` is the result of
-- find_deadlock if i has to hand over a file, else empty. The task can be that for which a worker runs the session.
local function session_row(i)
  local incarnation, offline_ms, plan = unpack(redis.call('HMGET', k_inst(i), 'incarnation', 'offline', 'plan'))
  local row = redis.call('HMGET', k_session(i), 'details', 'process', 'state', 'activity', 'since', 'seen', 'calling',
    'ended', 'doing', 'subject')
  local subject = table.remove(row) or ''
  local kind = table.remove(row) or ''
  local ended_ms = table.remove(row) or '0'
  if incarnation then ended_ms = offline_ms or '' end -- a registered session has ended only if it is offline
  for at = 1, #row do row[at] = row[at] or '' end
  table.insert(row, 1, i)
  local awaited = awaited_path(i)
  local n, text = current_task(i)
  local run = n == 0 and ended_ms == '' and session_of(i) == i and running_task(started_for(i))
  if run and member_of(run.owner) == member_of(i) then n, text = task_with_text(run.n) end
  for _, value in ipairs({ended_ms, plan or '', awaited, n, text}) do row[#row + 1] = value end
  local deadlock = awaited ~= '' and find_deadlock(i) or {}
  local must_give_way = deadlock[1] and deadlock[1][1] == i
  row[#row + 1] = must_give_way and deadlock or {}
  row[#row + 1] = kind
  row[#row + 1] = subject
  row[#row + 1] = started_for(i) and 1 or 0
  return row
end
