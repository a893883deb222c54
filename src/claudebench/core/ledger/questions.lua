-- questions: ends the questions of agent sessions about their tool calls.
-- uses  clock event agent_sessions
-- KEYS  questions question asked answered answers remembered
--
-- Defines end_question(id, state, reason), which removes a question from the queue; close_question(id, i, reason), for
-- one that needs no answer, with its event; use_answer(id, i, hash), after a call of session `i` has received an
-- answer; forget_questions(i), which also forgets the answers that cover a session; announce_answer(id, i), after an
-- answer to a call of instance `i`; and describe_answers(i) -> a JSON string about those that no call has received,
-- once, or nil.
local ENDED_KEPT_MS, ANNOUNCED_MAX, CALL_SHOWN = 86400000, 20, 200 -- bytes
local function end_question(id, state, reason)
  redis.call('HSET', k_question(id), 'state', state, 'reason', reason)
  redis.call('PEXPIRE', k_question(id), ENDED_KEPT_MS)
  redis.call('ZREM', k_questions, id)
end

local function close_question(id, i, reason)
  end_question(id, 'closed', reason)
  return emit('approval.closed', id, cjson.encode({instanceId = i, reason = reason}))
end

local function use_answer(id, i, hash)
  if redis.call('HGET', k_asked(i), hash) == id then redis.call('HDEL', k_asked(i), hash) end
  redis.call('HSET', k_question(id), 'isReceived', 1)
  if redis.call('HGET', k_question(id), 'scope') == 'once' then -- two equal calls can wait for one question
    redis.call('HSET', k_question(id), 'state', 'closed', 'reason', 'the answer covered another call')
  end
end

local function forget_questions(i)
  for _, id in ipairs(redis.call('HVALS', k_asked(i))) do
    if redis.call('ZSCORE', k_questions, id) then close_question(id, i, 'the session has ended') end
  end
  for _, id in ipairs(redis.call('HVALS', k_answers(i))) do redis.call('HDEL', k_remembered, id) end
  redis.call('DEL', k_asked(i), k_answers(i))
end

local function announce_answer(id, i)
  redis.call('RPUSH', k_answered(i), id)
  redis.call('LTRIM', k_answered(i), -ANNOUNCED_MAX, -1)
  redis.call('PEXPIRE', k_answered(i), ENDED_KEPT_MS)
end

local function describe_answers(i)
  local lines, ids = {}, redis.call('LRANGE', k_answered(i), 0, -1)
  if not ids[1] then return end
  redis.call('DEL', k_answered(i))
  for _, id in ipairs(ids) do
    local state, reason, call, is_received =
      unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'call', 'isReceived'))
    if call and not is_received and state ~= 'closed' then
      local text = cjson.decode(call).call
      local shown = #text <= CALL_SHOWN and text .. ' (question ' .. id .. ')' or 'the call of question ' .. id
      lines[#lines + 1] = 'The user has ' .. state .. ' ' .. shown
        .. (state == 'allowed' and '. Repeat exactly this call now.' or '. ' .. reason)
    end
  end
  return lines[1] and cjson.encode(table.concat(lines, '\n'))
end
