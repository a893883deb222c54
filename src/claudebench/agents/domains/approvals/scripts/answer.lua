-- answer: stores a user's answer to an open question. An answer for the session or for always is remembered.
--
-- uses  numbers refuse event questions persons
-- KEYS  meta questions question asked answers remembered
-- ARGV  given_ms actor meta id state scope reason number
-- `scope` is 'once', 'session' or 'always'. A remembered answer also ends the other open questions that it covers.
-- Returns {position, id and text of the remembered answer}; both are '' for an answer to one call.
local SESSION_MAX = 1000 -- remembered answers per session
local ALL_MAX = 10000 -- remembered answers per workspace
local OPEN_MAX = 1000 -- open questions
local old_state, closed_because, asker, session, call, member =
  unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'actor', 'session', 'call', 'member'))
if not old_state then
  return refuse(NOT_FOUND, 'there is no approval request ' .. id .. '; list them with: claudebench approval list')
end
if not is_for_caller(member) then
  return refuse(UNAUTHORIZED, id .. ' is a request for ' .. (member or 'the owner') .. ', or for an operator')
end
if old_state == 'closed' then return refuse(CONFLICT, id .. ' needs no answer any more: ' .. closed_because) end
if old_state ~= 'open' then return refuse(CONFLICT, id .. ' was already ' .. old_state) end

local function store_answer(question, remembered)
  end_question(question, state, reason)
  redis.call('HSET', k_question(question), 'answer', state, 'answeredMs', now_ms, 'remembered', remembered)
end

local payload = {instanceId = asker, state = state, scope = scope, reason = reason}
if scope == 'once' then
  store_answer(id, '')
  if state == 'allowed' then redis.call('HSET', k_question(id), 'scope', scope) end
  if session ~= '' then announce_answer(id, asker) end
  return {emit('approval.answered', id, cjson.encode(payload)), '', ''}
end

local covers = cjson.decode(call).covers[scope]
if covers == '' then return refuse(CONFLICT, 'this call needs your answer every time; answer it once') end
if scope == 'session' and session == '' then
  return refuse(CONFLICT, 'the call belongs to no session; answer it once or always')
end
if scope == 'always' then session = '' end -- stands for all sessions; the hash contains their user
if redis.call('HLEN', k_remembered) >= ALL_MAX
    or (session ~= '' and redis.call('HLEN', k_answers(session)) >= SESSION_MAX) then
  return refuse(LIMIT, 'too many answers are remembered; revoke some: claudebench guard rules list',
    'reason', 'answers', 'limit', session ~= '' and SESSION_MAX or ALL_MAX)
end
local refusal = use_number(k_meta, 'answerSeq', number)
if refusal then return refusal end
local answer = 'a-' .. number
local hash = redis.call('HGET', k_question(id), scope .. 'Hash')
redis.call('HSET', k_answers(session), hash, answer)
redis.call('HSET', k_remembered, answer, cjson.encode({state = state, reason = reason, covers = covers,
  session = session, hash = hash, atMs = now_ms, member = member or nil}))
payload.remembered = {id = answer, covers = covers}

local position
for _, open in ipairs(redis.call('ZRANGE', k_questions, 0, OPEN_MAX - 1)) do -- `id` is one of them
  local open_asker, open_session, open_hash, call_hash =
    unpack(redis.call('HMGET', k_question(open), 'actor', 'session', scope .. 'Hash', 'callHash'))
  if open_hash == hash and (session == '' or open_session == session) then
    redis.call('HDEL', k_asked(open_session), call_hash) -- else it would still cover a call after `revoke`
    store_answer(open, answer)
    if open_session ~= '' then announce_answer(open, open_asker) end
    payload.instanceId = open_asker
    position = emit('approval.answered', open, cjson.encode(payload))
  end
end
return {position, answer, covers}
