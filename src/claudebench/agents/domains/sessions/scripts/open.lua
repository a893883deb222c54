-- open: returns the instance of an agent session or of a subagent, and registers it under a new name if it has none.
--
-- flags  allow-oom
-- uses  numbers sweep event refuse clock expiry todo_lists todo_tasks
-- KEYS  sessions subagents agents session recent inst alive held memory unwatched
-- ARGV  given_ms actor meta id former parent agent doc details process started_by roles timeout_ms is_late
-- ARGV  is_person n number
-- `id` is the one that the agent gave, `parent` the instance of a subagent's session. If there is a session `former`,
-- it gets the new id. A late request, which is a remainder of earlier work, registers nothing. `started_by` is the
-- session that has started the process, or ''. A user's name has no number, unless it is taken.
-- `roles` is the role of its checkout between commas, or ',,' if its directory is unknown.
-- `n` is the task of the caller's task token, or ''.
-- Returns {position, instance}; the position is '' if nothing was registered, the instance '' if there is none.

-- Deletes what is stored about agent sessions that ended long ago.
-- Defines delete_old_sessions(), which deletes up to two. Above SESSIONS_MAX the oldest are deleted earlier.
local SESSIONS_MAX = 10000
local SESSION_KEPT_MS = 2592000000
local function delete_session(i)
  for _, subagent in ipairs(redis.call('HVALS', k_subagents(i))) do
    redis.call('UNLINK', k_session(subagent), k_memory(subagent))
  end
  redis.call('HDEL', k_sessions, redis.call('HGET', k_session(i), 'id'))
  redis.call('UNLINK', k_session(i), k_subagents(i), k_memory(i))
  redis.call('ZREM', k_recent, i)
end

local function delete_old_sessions()
  local is_full = redis.call('ZCARD', k_recent) > SESSIONS_MAX
  local until_ms = is_full and now_ms or now_ms - SESSION_KEPT_MS
  for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_recent, '-inf', until_ms, 'LIMIT', 0, 2)) do
    local is_registered = redis.call('EXISTS', k_inst(i), k_held(i)) > 0
    if not is_registered and (is_full or may_expire()) then delete_session(i) end
  end
end

-- Gives a resumed session the tasks back that its end has released or cancelled.
local function resume_todos(i)
  local todos = load_todos(i)
  for _, todo in ipairs(todos) do
    local t = todo.ending ~= '' and load_task(todo.task)
    if t then take_todo_task(t, i, todo) end
  end
  if todos[1] then store_todos(i, todos, true) end
end

local INSTANCES_MAX = 10000
local SUBAGENTS_MAX = 1000
local TOKEN_SESSIONS_MAX = 500 -- of one attempt, with subagents and those that have ended
local index = parent == '' and k_sessions or k_subagents(parent)
local instance = redis.call('HGET', index, id)
local renamed = not instance and former ~= '' and redis.call('HGET', index, former)
local known = instance or renamed or ''
local is_registered = redis.call('EXISTS', k_inst(known)) == 1
if is_late == '1' and not is_registered then return {'', instance or ''} end
if not is_registered and redis.call('ZCARD', k_alive) >= INSTANCES_MAX then
  return refuse(LIMIT, 'the workspace has too many instances; unregister some first',
    'reason', 'instances', 'limit', INSTANCES_MAX)
end
if not instance and parent ~= '' and redis.call('HLEN', index) >= SUBAGENTS_MAX then return {'', parent} end
if not instance and n ~= '' and redis.call('ZCOUNT', k_unwatched, n, n) >= TOKEN_SESSIONS_MAX then return {'', ''} end

local function is_taken(name) return redis.call('EXISTS', k_inst(name), k_session(name)) > 0 end
if not instance then
  if renamed then
    instance = renamed
  elseif parent ~= '' then
    instance = parent .. '.' .. (redis.call('HLEN', index) + 1)
  elseif is_person == '1' and not is_taken(agent) then
    instance = agent
  else
    instance = agent .. '-' .. number
    local refusal = use_number(k_agents, agent, number, is_taken(instance))
    if refusal then return refusal end
  end
  if renamed then redis.call('HDEL', index, former) end
  redis.call('HSET', index, id, instance)
end
if renamed or not is_registered then redis.call('HSET', k_session(instance), 'id', id, 'details', details) end
if process ~= '' or not is_registered then
  redis.call('HSET', k_session(instance), 'process', process, 'startedBy', started_by)
end
if n ~= '' then redis.call('ZADD', k_unwatched, n, instance) end
if parent == '' then
  redis.call('ZADD', k_recent, now_ms, instance)
  delete_old_sessions()
end
if is_registered and roles ~= ',,' then redis.call('HSET', k_inst(instance), 'roles', roles) end
if is_registered then return {'', instance} end
local runs = redis.call('HINCRBY', k_session(instance), 'runs', 1)
redis.call('HDEL', k_session(instance), 'ended', 'state', 'activity', 'doing', 'subject')
redis.call('HSET', k_session(instance), 'since', now_ms, 'started', now_ms)
redis.call('HSET', k_inst(instance), 'doc', doc, 'roles', roles, 'capacity', 10, 'deadAfterMs', timeout_ms,
  'beatingMs', timeout_ms, 'incarnation', runs, 'bootId', runs)
redis.call('ZADD', k_alive, now_ms + timeout_ms, instance)
resume_todos(instance)
return {emit('instance.registered', instance,
  '{"instanceId":"' .. instance .. '","incarnation":' .. runs .. ',"doc":' .. doc .. '}'), instance}
