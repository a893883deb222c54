-- agent_sessions: what several domains read and write about an agent session.
-- uses  clock task
-- KEYS  session active workplace held task memory unread

-- Which agent sessions are active, and in which checkouts.
-- A session is active until IDLE_MS after its last hook, and while a tool call of it runs, for at most CALL_MS. A
-- session of another workspace that changes files here is `i in workspace`. Defines is_foreign(i); session_of(i),
-- which returns the session of a subagent, else i; set_active(i, is_calling, repository, checkout); is_active(i);
-- is_other(i, j), whether j is an active session whose work session i must respect, which is not the one that has
-- started it; and active_in(place, i) -> up to LISTED_MAX such sessions in a checkout, or in a whole repository.
local IDLE_MS, CALL_MS, READ_MAX, LISTED_MAX = 600000, 3600000, 100, 4
local function is_foreign(i) return string.find(i, ' ', 1, true) ~= nil end
local function session_of(i)
  local parent = string.match(i, '^(.+)%.%d+$')
  return parent and redis.call('EXISTS', k_session(parent)) == 1 and parent or i
end

local function is_active(i)
  local left_ms = (redis.call('ZSCORE', k_active, i) or 0) - now_ms
  return left_ms > 0 and left_ms <= CALL_MS -- the clock may have been set back
end

local function is_other(i, j)
  return i ~= j and j ~= redis.call('HGET', k_session(i), 'startedBy') and is_active(j)
end

local function set_active(i, is_calling, repository, checkout)
  local until_ms = now_ms + (is_calling and CALL_MS or IDLE_MS)
  redis.call('ZADD', k_active, until_ms, i)
  local former = redis.call('HMGET', k_session(i), 'checkout', 'repository')
  for at, place in ipairs({checkout, repository}) do
    if former[at] and former[at] ~= place then
      redis.call('ZADD', k_workplace(former[at]), 'XX', 'LT', now_ms + IDLE_MS, i)
    end
    redis.call('ZREMRANGEBYSCORE', k_workplace(place), '-inf', now_ms)
    redis.call('ZADD', k_workplace(place), until_ms, i)
    redis.call('PEXPIRE', k_workplace(place), CALL_MS)
  end
  if not is_foreign(i) then redis.call('HSET', k_session(i), 'checkout', checkout, 'repository', repository) end
end

local function active_in(place, i)
  local found = {}
  for _, j in ipairs(redis.call('ZREVRANGEBYSCORE', k_workplace(place), '+inf', '(' .. now_ms, 'LIMIT', 0, READ_MAX)) do
    if #found == LISTED_MAX then break end
    if is_other(i, j) then found[#found + 1] = j end
  end
  return found
end

-- The task that an agent session works on.
-- Defines current_task(i) -> n, text, or 0 and ''; and task_with_text(n) -> n, text. The text is a JSON string that is
-- cut off after TEXT_BYTES.
local HELD_CHECKED, TEXT_BYTES = 10, 400
local function task_with_text(n)
  local text, doc = unpack(redis.call('HMGET', k_task(n), 'text', 'doc'))
  return tonumber(n), string.sub(text or string.sub(doc, #'{"text":' + 1), 1, TEXT_BYTES)
end

local function current_task(i)
  for _, n in ipairs(redis.call('ZRANGE', k_held(i), 0, HELD_CHECKED - 1)) do
    if load_task(n).status == 'in_progress' then return task_with_text(n) end
  end
  return 0, ''
end

-- What a session remembers of its work, newest first. Its next context, or the next session on its task, reads it.
-- Defines add_to_memory(i, entry), where `entry` is a JSON object.
local ENTRIES_MAX, MEMORY_KEPT_MS = 100, 604800000
local function add_to_memory(i, entry)
  redis.call('LPUSH', k_memory(i), entry)
  redis.call('LTRIM', k_memory(i), 0, ENTRIES_MAX - 1)
  redis.call('PEXPIRE', k_memory(i), MEMORY_KEPT_MS)
end

-- Messages for an agent session that it has not read yet. Its next hook that accepts text returns them.
-- Defines reader_of(t) -> the session that works on a task, or that a worker has started for it, or '';
-- has_unread_max(i); and send_message(i, by, n, text) -> whether i reads it, where `by` is '' for a message of the
-- server, `text` is a JSON string, and `n` is the task that the message is about, or nil. A message is not sent to its
-- author, to a worker that is no session, or to a session that has UNREAD_MAX messages.
local UNREAD_MAX, UNREAD_KEPT_MS = 20, 604800000
local function reader_of(t)
  if t.status ~= 'in_progress' then return '' end
  local epoch, i = string.match(redis.call('HGET', k_task(t.n), 'agent') or '', '^(%d+) (.*)$')
  return epoch == tostring(t.epoch) and i or t.owner
end

local function comment_reader(t) -- not the agent of another person for a guest, see add_comment
  return (is_for_caller(member_of(t.owner)) or not refuse_task(t)) and reader_of(t) or ''
end

local function has_unread_max(i) return redis.call('LLEN', k_unread(i)) >= UNREAD_MAX end

local function send_message(i, by, n, text)
  if i == by or redis.call('EXISTS', k_session(i)) == 0 or has_unread_max(i) then return false end
  local about = n and '"task":"t-' .. n .. '",' or ''
  redis.call('RPUSH', k_unread(i), '{"at":' .. string.format('%d', now_ms) .. ',"kind":"received",'
    .. about .. '"by":"' .. by .. '","text":' .. text .. '}')
  redis.call('PEXPIRE', k_unread(i), UNREAD_KEPT_MS)
  return true
end
