-- pull_rounds: who may write a pull request's record, and how often it goes back to an agent without the user.
-- uses  task persons changes unlanded_work pull_requests change_tasks

-- Returns an error unless the caller is the root's user, the user whose worker has created the record, or an operator.
local function refuse_pull_writer(p)
  local root = load_task(p.n)
  if root and not refuse_task(root) then return nil end
  return refuse_other(p.member, 'the pull request of ' .. p.task_id)
end

-- Returns whether one of a pull request's tasks still has work to do. Further feedback then joins that round.
local function is_in_round(p)
  for _, t in ipairs(tasks_of_pull(p)) do
    local c = change_of(t)
    if not finished(t) and not (c and is_change_done(c)) then return true end
  end
  return false
end

-- Counts a round for task t, which has just been sent back. If none is left, asks the user and returns false.
local function begin_round(p, t, cause)
  if p.rounds < AUTOMATIC_ROUNDS_MAX then
    p.rounds = p.rounds + 1
    return true
  end
  if t.options.is_asking then return false end
  local name = p.url ~= '' and p.url or 'The change'
  local text = string.format('%s has gone back to its agent %d times, and now has %s. ' ..
    'Answer to let the agent continue, or close the pull request.', name, p.rounds, cause)
  add_comment(t.n, 'claudebench', cjson.encode(text), true)
  suspend(t, 'question', 'claudebench', text)
  return false
end

-- Reopens the task of an evicted change. In an open pull request, that is a round.
local function return_evicted(t)
  local p = active_pull_request_of(t)
  local is_new_round = p and p.state == 'open' and not is_in_round(p)
  for _, dropped in ipairs(send_back(t, 'change evicted')) do ask_about_drop(t, dropped) end
  if not p then return end
  if is_new_round then begin_round(p, t, 'a conflict or a failed check on top of ' .. p.target) end
  p.accepts_no_change = nil
  store_pull_request(p)
  if is_new_round then emit_pull_request(p, 'returned') end
end

-- Forgets the head of a change's pull request after a landing. A write based on the old head then fails.
local function outdate_head(c)
  local p = c.n and is_pull_series(c.series) and load_pull_request(c.series)
  if not p or p.state ~= 'open' then return end
  p.head = ''
  p.ci = 'none'
  p.version = p.version + 1
  if not awaits_revision(c) then p.accepts_no_change = nil end
  store_pull_request(p)
end
