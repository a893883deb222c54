-- ask: releases a task for its holder until a user answers. It uses no attempt. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep transitions ownership agent_sessions refuse event attempts instructions
-- uses  changes reopening split_tasks pull_requests
-- KEYS  task asking
-- ARGV  given_ms actor meta n instance epoch text kind is_private
-- `text` is a JSON string. Returns {position, n, doc, row, result, error, text, metadata}.

-- Completes a task whose agent has answered a review without a change. The reviewer reads that, instead of the user.
local function reply_to_review(t, c, p)
  p.reply = cjson.decode(text)
  p.reply_key = p.review_key
  p.accepts_no_change = nil
  store_pull_request(p)
  add_comment(t.n, reader_of(t), text)
  keep_as_it_is(c)
  if resume_parts(t) then
    release_or_fail(t, 'split')
    renew_dependencies(t)
  else
    local result = '{"summary":' .. text .. '}'
    finish(t, 'completed', 'result', result)
    local outcome = ',"fenced":' .. tostring(epoch ~= '') .. ',"result":' .. result
    emit('task.completed', 't-' .. t.n, '{' .. task_fields(t) .. outcome .. '}')
  end
  return emit_pull_request(p, 'replied')
end

local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local is_repeated_call = t.options.is_asking and tonumber(epoch) == t.epoch - 1
local p = kind == 'no change' and t.options.pull_root == t.n and pull_request_of(t)
local is_repeated_reply = p and is_repeat(t, instance, epoch, 'completed')
if is_repeated_call or is_repeated_reply then return {last_position(), t.n, unpack(stored(n))} end
local refusal = not_holder(t, instance, epoch)
if refusal then return refusal end
if kind == 'no change' and has_unread_instruction(t) then -- the user has just written what to do
  return {release_or_fail(t, 'released'), t.n, unpack(stored(n))}
end
local c = p and p.accepts_no_change and change_of(t)
if c and has_work_to_keep(t, c) then return {reply_to_review(t, c, p), t.n, unpack(stored(n))} end

local by = t.status == 'in_progress' and reader_of(t) or t.owner
local privacy = is_private == '1' and '"private":true,' or ''
local question = string.format('{"at":%d,"kind":"%s","by":"%s",%s"text":', now_ms, kind, by, privacy) .. text .. '}'
if t.status == 'in_progress' then t.attempts = t.attempts - 1 end
t.options.is_asking = true
free_task(t)
redis.call('HSET', k_task(n), 'result', question)
redis.call('ZADD', k_asking, t.n, t.n)
add_comment(n, by, text, true)
return {emit('task.asked', 't-' .. t.n, '{' .. task_fields(t) .. ',"result":' .. question .. '}'), t.n,
  unpack(stored(n))}
