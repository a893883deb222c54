-- answer: ends the question of a task, which becomes ready, or completed if a user accepts it without a change.
--
-- uses  presence sweep transitions ownership changes reopening split_tasks refuse event instructions pull_requests
-- uses  unlanded_work
-- KEYS  task
-- ARGV  given_ms actor meta n epoch by text accept without_work relayed
-- `text` is a JSON string, or ''. It is `relayed` if an agent passes it on with the approval of its user.
-- Returns {position, n, doc, row, result, error, text, metadata}.
local ACCEPTED_MAX = 1000
local AGENT_QUESTIONS = {question = true, partial = true, ['no report'] = true, ['no change'] = true}

-- Lets the agent of an open pull request just reply. On the forge, nobody can accept that nothing has changed, so an
-- answer such as "Fine, I will rerun it" would only bring the same question back.
local function allow_reply(t)
  local p = t.options.pull_root == t.n and pull_request_of(t)
  if not p or p.state ~= 'open' then return end
  p.accepts_no_change = true
  p.review_key = 'answer/' .. t.epoch
  store_pull_request(p)
end

-- Records that the user lets a change continue without the changes that its series lacks.
local function accept_missing(c)
  local accepted = c.continues_without or {}
  for _, task_id in ipairs(c.missing) do
    if #accepted < ACCEPTED_MAX then accepted[#accepted + 1] = task_id end
  end
  c.continues_without = accepted
  c.missing = nil
  store_change(c)
end

local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
if refuse_task(t) then return refuse_task(t) end
if refuse_unapproved(t) then return refuse_unapproved(t) end
if not t.options.is_asking then
  return refuse(CONFLICT, 'the task has no open question; to write to its agent: claudebench task comment t-' .. n)
end
if is_stale(t, epoch) then return stale(t, 'the task has another question now; read it first') end
local question = cjson.decode(redis.call('HGET', k_task(n), 'result'))
if relayed == '1' and not AGENT_QUESTIONS[question.kind] then
  return refuse(CONFLICT, 'no text settles this; the user finds the next step with: claudebench task why t-' .. n)
end
local c = change_of(t)
local has_rejected_work = c and awaits_revision(c) and has_work_to_keep(t, c)
if accept == '1' and is_taken_over(t) then
  if without_work ~= '1' then return refuse_asking(t) end
  if t.waiting > 0 then return refuse(CONFLICT, 'the task waits for other tasks', 'waitsFor', t.waiting) end
  question.text = text ~= '' and cjson.decode(text) or 'The user has completed this task.'
elseif accept == '1' and question.kind ~= 'no change' and not has_rejected_work then
  if question.kind ~= 'partial' and question.kind ~= 'no report' then
    return refuse(CONFLICT, 'the work on this task is not finished; answer its question, or cancel the task')
  end
  if has_unlanded_work(t) then return refuse_unlanded(t) end
end

if relayed == '1' then
  push_instruction(t, by, text)
elseif text ~= '' and accept == '1' then
  add_comment(n, by, text) -- no agent will run
elseif text ~= '' then
  add_instruction(t, by, text)
end
reset_rounds(t)
if c and c.missing and c.missing[1] then accept_missing(c) end
if accept ~= '1' and question.kind == 'no change' then allow_reply(t) end
if accept == '1' and c and (c.landed_revision > 0 or has_rejected_work) then keep_as_it_is(c) end
if accept == '1' and resume_parts(t) then
  renew_dependencies(t)
elseif accept == '1' then
  local result = cjson.encode({summary = question.text, acceptedBy = by})
  finish(t, 'completed', 'result', result)
  delete_pull_if_empty(t)
  local payload = '{' .. task_fields(t) .. ',"fenced":' .. tostring(epoch ~= '') .. ',"result":' .. result .. '}'
  return {emit('task.completed', 't-' .. t.n, payload), t.n, unpack(stored(n))}
end
drop_question(t)
t.ready_ms = now_ms
t.deny = {}
add_ready(t)
store_task(t)
return {emit('task.answered', 't-' .. t.n, '{' .. task_fields(t) .. '}'), t.n, unpack(stored(n))}
