-- questions: ends the questions of agent sessions about their tool calls.
-- uses  clock event agent_sessions
-- KEYS  questions question asked answered answers remembered

local ENDED_KEPT_MS = 86400000 -- 1 day
local ANNOUNCED_MAX = 20
local CALL_SHOWN = 200 -- bytes

-- Gives a question its final state, and removes it from the open questions.
local function end_question(id, state, reason)
  redis.call('HSET', k_question(id), 'state', state, 'reason', reason)
  redis.call('PEXPIRE', k_question(id), ENDED_KEPT_MS)
  redis.call('ZREM', k_questions, id)
end

-- Ends a question that no longer needs an answer. Returns the event's position.
local function close_question(id, i, reason, is_in_dialog)
  end_question(id, 'closed', reason)
  if is_in_dialog then redis.call('HSET', k_question(id), 'inDialog', 1) end
  return emit('approval.closed', id, cjson.encode({instanceId = i, reason = reason, inDialog = is_in_dialog or nil}))
end

-- Records that session i's tool call with this hash has received the answer. A one-time answer is then used up.
local function use_answer(id, i, hash)
  if redis.call('HGET', k_asked(i), hash) == id then redis.call('HDEL', k_asked(i), hash) end
  redis.call('HSET', k_question(id), 'isReceived', 1)
  if redis.call('HGET', k_question(id), 'scope') == 'once' then -- two equal calls can wait for one question
    redis.call('HSET', k_question(id), 'state', 'closed', 'reason', 'the answer covered another call')
  end
end

-- Closes the open questions of a session that has ended, and deletes the answers remembered for it.
local function forget_questions(i)
  for _, id in ipairs(redis.call('HVALS', k_asked(i))) do
    if redis.call('ZSCORE', k_questions, id) then close_question(id, i, 'the session has ended') end
  end
  for _, id in ipairs(redis.call('HVALS', k_answers(i))) do redis.call('HDEL', k_remembered, id) end
  redis.call('DEL', k_asked(i), k_answers(i))
end

-- Queues an answered question, so that `describe_answers` reports it to instance i.
local function announce_answer(id, i)
  redis.call('RPUSH', k_answered(i), id)
  redis.call('LTRIM', k_answered(i), -ANNOUNCED_MAX, -1)
  redis.call('PEXPIRE', k_answered(i), ENDED_KEPT_MS)
end

-- Empties that queue, and returns a message (a JSON string) about the answers that no tool call has received, or nil.
local function describe_answers(i)
  local lines = {}
  local ids = redis.call('LRANGE', k_answered(i), 0, -1)
  if not ids[1] then return end
  redis.call('DEL', k_answered(i))
  for _, id in ipairs(ids) do
    local state, reason, call, is_received =
      unpack(redis.call('HMGET', k_question(id), 'state', 'reason', 'call', 'isReceived'))
    if call and not is_received and state ~= 'closed' then
      local text = cjson.decode(call).call
      local shown = #text <= CALL_SHOWN and text .. ' (request ' .. id .. ')' or 'the call of request ' .. id
      lines[#lines + 1] = 'The user has ' .. state .. ' ' .. shown
        .. (state == 'allowed' and '. Repeat exactly this call now.' or '. ' .. reason)
    end
  end
  return lines[1] and cjson.encode(table.concat(lines, '\n'))
end
