-- request: returns the answer that covers a tool call of `actor`, or its question. A new question joins the queue.
--
-- uses  numbers refuse event questions runs persons
-- KEYS  meta questions question asked answers remembered
-- ARGV  given_ms actor meta call call_hash session_hash always_hash salt number
-- `call` is a JSON object. The hashes are of this call, and of all that an answer for its session and for always
-- covers. `salt` is random, for a workspace that has none. Returns {position, id, state, reason, age in ms}; the
-- position is '' if nothing was added. A question that nobody has answered for OPEN_MS is closed by a later one.
local OPEN_MAX = 1000 -- open questions per workspace
local MEMBER_MAX = 100 -- open questions per member
local OPEN_MS = 86400000 -- one day
local ASKED_KEPT_MS = 604800000 -- one week
redis.call('HSETNX', k_meta, 'answerSalt', salt)
salt = redis.call('HGET', k_meta, 'answerSalt')
call_hash = redis.sha1hex(salt .. call_hash)
session_hash = redis.sha1hex(salt .. session_hash)
always_hash = redis.sha1hex(salt .. always_hash)
local session = session_of(actor)

local remembered
if session ~= '' then remembered = redis.call('HGET', k_answers(session), session_hash) end
if not remembered then remembered = redis.call('HGET', k_answers(''), always_hash) end
local task = running_task(started_for(session)) -- its worker must know of calls that never ran
if task and member_of(task.owner) ~= calling_member() then task = nil end -- a hook can name any task
if remembered then
  if task then set_question(task, call_hash, nil) end
  local answer = cjson.decode(redis.call('HGET', k_remembered, remembered))
  return {'', remembered, answer.state, answer.reason, 0}
end

local asked = redis.call('HGET', k_asked(session), call_hash)
if asked then
  local state, reason = unpack(redis.call('HMGET', k_question(asked), 'state', 'reason'))
  if state == 'open' then
    return {'', asked, 'open', '', math.max(now_ms - redis.call('ZSCORE', k_questions, asked), 0)}
  end
  if state == 'allowed' or state == 'denied' then -- the answer came after the call that asked had ended
    use_answer(asked, session, call_hash)
    return {'', asked, state, reason, 0}
  end
end

for _, old in ipairs(redis.call('ZRANGEBYSCORE', k_questions, '-inf', now_ms - OPEN_MS, 'LIMIT', 0, 2)) do
  close_question(old, redis.call('HGET', k_question(old), 'actor'), 'nobody has answered for a day')
end
local member = calling_member()
local member_questions = 0
if member ~= '' then
  for _, open in ipairs(redis.call('ZRANGE', k_questions, 0, OPEN_MAX - 1)) do
    if redis.call('HGET', k_question(open), 'member') == member then member_questions = member_questions + 1 end
  end
end
local limit -- the limit that has been reached, if any
if redis.call('ZCARD', k_questions) >= OPEN_MAX then
  limit = OPEN_MAX
elseif member_questions >= MEMBER_MAX then
  limit = MEMBER_MAX
end
if limit then
  return refuse(LIMIT, limit .. ' calls wait for an approval; answer some with: claudebench approval list',
    'reason', 'questions', 'limit', limit)
end
local id = 'q-' .. number
local refusal = use_number(k_meta, 'questionSeq', number)
if refusal then return refusal end
redis.call('HSET', k_question(id), 'call', call, 'actor', actor, 'session', session, 'state', 'open',
  'callHash', call_hash, 'sessionHash', session_hash, 'alwaysHash', always_hash)
if member ~= '' then redis.call('HSET', k_question(id), 'member', member) end
redis.call('HSET', k_asked(session), call_hash, id)
redis.call('PEXPIRE', k_asked(session), ASKED_KEPT_MS)
redis.call('ZADD', k_questions, now_ms, id)
if task then set_question(task, call_hash, id) end
return {emit('approval.requested', id, '{"instanceId":"' .. actor .. '","question":' .. call .. '}'), id, 'open', '', 0}
