-- agent_sessions: what several domains read and write about an agent session.
-- uses  clock task
-- KEYS  session active workplace held task memory unread

-- A session is active until IDLE_MS after its last hook, or for up to CALL_MS while one of its tool calls runs.
local IDLE_MS = 600000 -- 10 minutes
local CALL_MS = 3600000 -- 1 hour
local READ_MAX = 100
local LISTED_MAX = 4

-- Returns whether session i belongs to another workspace. Such a session is named `i in workspace`.
local function is_foreign(i) return string.find(i, ' ', 1, true) ~= nil end

-- Returns the parent session if i is a subagent, else i.
local function session_of(i)
  local parent = string.match(i, '^(.+)%.%d+$')
  if parent and redis.call('EXISTS', k_session(parent)) == 1 then return parent end
  return i
end

local function is_active(i)
  local left_ms = (redis.call('ZSCORE', k_active, i) or 0) - now_ms
  return left_ms > 0 and left_ms <= CALL_MS -- the clock may have been set back
end

-- Returns whether session i must respect the work of `other`: another active session that did not start i.
local function is_other(i, other)
  return i ~= other and other ~= redis.call('HGET', k_session(i), 'startedBy') and is_active(other)
end

-- Marks session i as active in a checkout and its repository. In a place that it left, it expires within IDLE_MS.
local function set_active(i, is_calling, repository, checkout)
  local until_ms = now_ms + (is_calling and CALL_MS or IDLE_MS)
  redis.call('ZADD', k_active, until_ms, i)
  local previous_places = redis.call('HMGET', k_session(i), 'checkout', 'repository')
  for at, place in ipairs({checkout, repository}) do
    if previous_places[at] and previous_places[at] ~= place then
      redis.call('ZADD', k_workplace(previous_places[at]), 'XX', 'LT', now_ms + IDLE_MS, i)
    end
    redis.call('ZREMRANGEBYSCORE', k_workplace(place), '-inf', now_ms)
    redis.call('ZADD', k_workplace(place), until_ms, i)
    redis.call('PEXPIRE', k_workplace(place), CALL_MS)
  end
  if not is_foreign(i) then redis.call('HSET', k_session(i), 'checkout', checkout, 'repository', repository) end
end

-- Returns up to LISTED_MAX active sessions in a checkout or repository whose work session i must respect.
local function active_in(place, i)
  local sessions = {}
  local candidates = redis.call('ZREVRANGEBYSCORE', k_workplace(place), '+inf', '(' .. now_ms, 'LIMIT', 0, READ_MAX)
  for _, other in ipairs(candidates) do
    if #sessions == LISTED_MAX then break end
    if is_other(i, other) then sessions[#sessions + 1] = other end
  end
  return sessions
end

local HELD_CHECKED = 10
local TEXT_BYTES = 400

-- Returns a task's number and its text, as a JSON string that is cut off after TEXT_BYTES.
local function task_with_text(n)
  local text, doc = unpack(redis.call('HMGET', k_task(n), 'text', 'doc'))
  return tonumber(n), string.sub(text or string.sub(doc, #'{"text":' + 1), 1, TEXT_BYTES)
end

-- Returns the number and text of the task that session i works on, or 0 and ''.
local function current_task(i)
  for _, n in ipairs(redis.call('ZRANGE', k_held(i), 0, HELD_CHECKED - 1)) do
    if load_task(n).status == 'in_progress' then return task_with_text(n) end
  end
  return 0, ''
end

local ENTRIES_MAX = 100
local MEMORY_KEPT_MS = 604800000 -- 7 days

-- Adds a JSON object to a session's memory. Its next context, or the next session on its task, reads it.
local function add_to_memory(i, entry)
  redis.call('LPUSH', k_memory(i), entry)
  redis.call('LTRIM', k_memory(i), 0, ENTRIES_MAX - 1)
  redis.call('PEXPIRE', k_memory(i), MEMORY_KEPT_MS)
end

-- Unread messages for an agent session. Its next hook that accepts text returns them.
local UNREAD_MAX = 20

-- Returns who receives messages about a running task: the session that its worker started, or else its owner. Returns
-- '' if the task is not running.
local function reader_of(t)
  if t.status ~= 'in_progress' then return '' end
  local epoch, i = string.match(redis.call('HGET', k_task(t.n), 'agent') or '', '^(%d+) (.*)$')
  return epoch == tostring(t.epoch) and i or t.owner
end

-- Returns who receives the caller's comment on a task, or ''. A guest reaches only their own agents (see add_comment).
local function comment_reader(t)
  if is_for_caller(member_of(t.owner)) or not refuse_task(t) then return reader_of(t) end
  return ''
end

local function has_unread_max(i) return redis.call('LLEN', k_unread(i)) >= UNREAD_MAX end

local function add_to_inbox(i, entry)
  local UNREAD_KEPT_MS = 604800000 -- 7 days
  redis.call('RPUSH', k_unread(i), entry)
  redis.call('PEXPIRE', k_unread(i), UNREAD_KEPT_MS)
end

-- Queues a message for session i. Returns false if i is the author, is not a session, or has too many unread messages.
-- `by` is '' for the server, `text` is a JSON string, and `n` is the task that the message is about, or nil.
local function send_message(i, by, n, text)
  if i == by or redis.call('EXISTS', k_session(i)) == 0 or has_unread_max(i) then return false end
  local about = n and '"task":"t-' .. n .. '",' or ''
  add_to_inbox(i, '{"at":' .. string.format('%d', now_ms) .. ',"kind":"received",'
    .. about .. '"by":"' .. by .. '","text":' .. text .. '}')
  return true
end
