-- change_tasks: what a rejection, an eviction or a drop does to the change's task and to its dependents.
-- uses  clock task queue dependencies ownership attempts reopening split_tasks agent_sessions event instructions
-- uses  persons refuse
-- KEYS  task asking dependents waits stuck

-- Takes an unfinished task from its holder, if it has one. This uses no attempt.
local function release_if_held(t, why)
  if finished(t) or is_free(t) then return end
  local message = 'Your task t-' .. t.n .. ' was released (' .. why .. '). Stop working on it.'
  send_message(reader_of(t), '', nil, cjson.encode(message))
  release_or_fail(t, why)
end

local function resume_asking_task(t)
  drop_question(t)
  t.ready_ms = now_ms
  add_ready(t)
  store_task(t)
  emit('task.answered', 't-' .. t.n, '{' .. task_fields(t) .. '}')
end

local function unfinished_dependents(t)
  local dependents = {}
  -- The list of dependents keeps only the newest ones, so a waiting task may be only in the two sets.
  for _, number in ipairs(redis.call('ZUNION', 3, k_dependents(t.n), k_waits(t.n), k_stuck(t.n))) do
    local dependent = load_task(number)
    if dependent and not finished(dependent) then dependents[#dependents + 1] = dependent end
  end
  return dependents
end

-- Makes a task without a holder wait for the user. The question replaces an earlier one.
-- `facts` has further fields of the question, if any.
local function suspend(t, kind, author, text, facts)
  facts = facts or {}
  local question = cjson.encode({at = now_ms, kind = kind, by = author, text = text, dropped = facts.dropped,
    private = facts.private})
  remove_ready(t)
  t.options.is_asking = true
  free_task(t)
  redis.call('HSET', k_task(t.n), 'result', question)
  redis.call('ZADD', k_asking, t.n, t.n)
  emit('task.asked', 't-' .. t.n, '{' .. task_fields(t) .. ',"result":' .. question .. '}')
end

local function describe_drop(dropped)
  return string.format('This task builds on t-%d, whose change was dropped. ' ..
    'Answer to let it continue without t-%d, or cancel it.', dropped, dropped)
end

-- Returns the numbers of the dropped tasks that a stored question is about, newest first.
local function dropped_tasks_in(question)
  local numbers = question.dropped or {}
  if #numbers == 0 and question.by == 'claudebench' then -- builds before 0.9.0 stored only the sentence
    for number in string.gmatch(question.text, 'This task builds on t%-(%d+), ') do
      numbers[#numbers + 1] = tonumber(number)
    end
  end
  return numbers
end

-- Suspends an unfinished task, and puts a question before its earlier one. `dropped` is a task's number, or nil.
local function add_question(t, text, dropped)
  if t.options.needs_approval then return end -- the user has yet to decide about the whole task
  release_if_held(t, 'dependency dropped')
  local facts = {dropped = {}}
  add_comment(t.n, 'claudebench', cjson.encode(text), true)
  if t.options.is_asking then -- the earlier question still needs its answer
    local earlier = cjson.decode(redis.call('HGET', k_task(t.n), 'result'))
    text = text .. '\n\n' .. earlier.text
    facts = {dropped = dropped_tasks_in(earlier), private = earlier.private}
  end
  if dropped then table.insert(facts.dropped, 1, dropped) end
  suspend(t, is_taken_over(t) and 'taken over' or 'question', 'claudebench', text, facts)
end

-- Asks the user whether a task continues without the task number `dropped`.
local function ask_about_drop(t, dropped) add_question(t, describe_drop(dropped), dropped) end

-- Returns the part of an asking task's question that is about drops, or '', and its facts for `suspend`.
local function open_drop_questions(t)
  local dropped = dropped_tasks_in(cjson.decode(redis.call('HGET', k_task(t.n), 'result')))
  local paragraphs = {}
  for at, number in ipairs(dropped) do paragraphs[at] = describe_drop(number) end
  return table.concat(paragraphs, '\n\n'), {dropped = dropped}
end

-- Makes the uncompleted parts of `parent`, and their parts, wait for task t.
local function hold_back_parts(t, parent)
  for _, number in ipairs(dependencies_of(parent)) do
    local part = load_task(number)
    if part and is_part_of(part, parent) then
      hold_back_parts(t, part)
      if part.status ~= 'completed' then
        release_if_held(part, 'dependency reopened')
        reverse_dependency(t, part)
        wait_again(part, t.n)
      end
    end
  end
end

-- Makes a task pending, whatever its status, and makes its unfinished dependents and parts wait for it. A task that was
-- split stays split. Returns the numbers of its dependencies that were dropped.
local function send_back(t, why)
  release_if_held(t, why)
  reopen_instructions(t)
  local dropped = renew_dependencies(t)
  if finished(t) then reopen(t) end
  wait_for_ancestors(t)
  if t.options.split_epoch then
    t.options.precedes_parts = true
    store_task(t)
    hold_back_parts(t, t)
  end
  for _, dependent in ipairs(unfinished_dependents(t)) do
    release_if_held(dependent, 'dependency reopened')
    wait_again(dependent, t.n)
  end
  return dropped
end

local function refuse_unless_holder(t, epoch)
  if epoch ~= t.epoch then
    return refuse(STALE, 'the task has had another holder since this epoch', 'current', t.epoch)
  end
  if t.status == 'cancelled' then
    return refuse(CONFLICT, 'the task was cancelled; stop working on it', 'status', t.status, 'reason', 'cancelled')
  end
  if t.status ~= 'in_progress' then
    return refuse(CONFLICT, 'the task is ' .. t.status .. '; only its holder can update its change', 'status', t.status)
  end
  if t.owner == '' then return refuse_task(t) end
  return refuse_other(member_of(t.owner), 'the attempt at t-' .. t.n)
end
