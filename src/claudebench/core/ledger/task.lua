-- task: a task as it is stored: its row, its order, its indexes and its comments.
-- uses  clock refuse event persons
-- KEYS  meta task ls kinds memberkinds labelled children comments

-- Returns the member to whom the tasks with this signature belong, or '' for the server's owner.
local function member_in(sig) return string.match(sig, '~(.+)') or '' end

-- Returns the type and the roles in a signature, without its `+agent` and `~member`.
local function needs_in(sig) return string.match(sig, '^(.-),?[+~]') or sig end

-- Returns the agent that the tasks with this signature have chosen, such as 'claude:haiku', or nil.
local function agent_in(sig) return string.match(sig, '%+([^,]+)') end

-- Returns an error if the caller must not change the task, else nil.
local function refuse_task(t) return refuse_other(member_in(t.sig), 't-' .. t.n) end

-- Returns a task's mutable fields and its member for an event's payload, as JSON without the braces.
local function task_fields(t)
  local member = member_in(t.sig)
  return string.format('"id":"t-%d","status":"%s","priority":%d,"assignedTo":"%s","epoch":%d,"attempts":%d,' ..
    '"maxAttempts":%d,"leaseUntilMs":%d,"createdMs":%d,"updatedMs":%d,"completedMs":%d,"deadLetter":%s', t.n, t.status,
    t.priority, t.owner, t.epoch, t.attempts, t.max_attempts, t.lease_ms, t.created_ms, t.updated_ms,
    t.finished_ms, t.dead and 'true' or 'false')
    .. (t.waiting > 0 and string.format(',"waitsFor":%d,"blocked":%d', t.waiting, t.blocked) or '')
    .. (t.lost + t.releases > 0 and string.format(',"lost":%d,"releases":%d', t.lost, t.releases) or '')
    .. (t.options.run_at_ms and string.format(',"runAtMs":%d', t.options.run_at_ms) or '')
    .. (member ~= '' and ',"member":"' .. member .. '"' or '')
end

-- Returns a task's score in lists, which orders by descending priority and then by number. The factor is 2^46.
local function priority_rank(t) return (100 - t.priority) * 70368744177664 + t.n end

-- Returns the workspace's {aging, floor}, which are read once for a group of calls.
local function read_settings()
  shared.settings = shared.settings or redis.call('HMGET', k_meta, 'aging', 'floor')
  return shared.settings
end

-- Returns a task's score in its queue; the lowest is claimed first. A waiting task gains `aging` points of priority a
-- minute. The score is the time in ms at which it would reach priority 100, so it does not change while the task waits.
-- The last 11 bits order the tasks of one ms by number. The score stays below 2^53 until 2109.
local function rank(t)
  local aging = tonumber(read_settings()[1] or 0)
  if aging == 0 then return priority_rank(t) end
  return math.floor(t.queued_ms + (100 - t.priority) * 60000 / aging) * 2048 + t.n % 2048
end

-- Returns a task's next epoch. After a data loss, the floor puts it above the epochs that the store may have forgotten.
local function next_epoch(t) return math.max(t.epoch + 1, tonumber(read_settings()[2] or 0)) end

-- Returns the mutable fields of task n, or nil. `was` is the status in the store, and false for a new task.
-- `ready_ms` is the time at which the task became ready, or its attempt began. `options` has the fields that
-- most tasks do not need, see `OptionalTaskState`; the row of a task without any is shorter.
local function load_task(n)
  local row = redis.call('HGET', k_task(n), 'row')
  if not row then return nil end
  local r = cmsgpack.unpack(row)
  return {n = tonumber(n), was = r[1], status = r[1], priority = r[2], owner = r[3], epoch = r[4], attempts = r[5],
    max_attempts = r[6], sig = r[7], lease_ms = r[8], ready_ms = r[9], created_ms = r[10], updated_ms = r[11],
    finished_ms = r[12], was_released = r[13], dead = r[14], deny = r[15], waiting = r[16] or 0, blocked = r[17] or 0,
    lost = r[18] or 0, releases = r[19] or 0, queued_ms = r[20] or r[10], options = r[21] or {}}
end

-- Returns whether a task with this status blocks the tasks that depend on it.
local function blocks(status) return status == 'failed' or status == 'cancelled' end

local function finished(t) return t.status == 'completed' or blocks(t.status) end

local function is_free(t) return t.status == 'pending' and t.owner == '' end

local function is_ready(t)
  return is_free(t) and t.waiting == 0 and not t.options.run_at_ms and not t.options.is_asking
end

-- Returns whether the user holds the task to work on it by hand. The hold is a kind of question.
local function is_taken_over(t)
  return t.options.is_asking and cjson.decode(redis.call('HGET', k_task(t.n), 'result')).kind == 'taken over'
end

-- Adds a task to the three sorted lists of its status.
local function list_task(t)
  redis.call('ZADD', k_ls(t.status, 'created'), t.n, t.n)
  redis.call('ZADD', k_ls(t.status, 'priority'), priority_rank(t), t.n)
  redis.call('ZADD', k_ls(t.status, 'updated'), t.updated_ms, t.n)
end

local function unlist(t, status)
  redis.call('ZREM', k_ls(status, 'created'), t.n)
  redis.call('ZREM', k_ls(status, 'priority'), t.n)
  redis.call('ZREM', k_ls(status, 'updated'), t.n)
end

-- Saves a task and updates its lists. `...` are further hash fields and their values. Returns the packed row.
local function store_task(t, ...)
  t.updated_ms = now_ms
  local row = cmsgpack.pack({t.status, t.priority, t.owner, t.epoch, t.attempts, t.max_attempts, t.sig, t.lease_ms,
    t.ready_ms, t.created_ms, t.updated_ms, t.finished_ms, t.was_released, t.dead, t.deny, t.waiting, t.blocked,
    t.lost, t.releases, t.queued_ms, next(t.options) and t.options or nil})
  redis.call('HSET', k_task(t.n), 'row', row, ...)
  if t.was == t.status then
    redis.call('ZADD', k_ls(t.status, 'updated'), now_ms, t.n)
    return row
  end
  if t.was then unlist(t, t.was) end
  list_task(t)
  t.was = t.status
  return row
end

-- Saves only a task's options. Its time of update stays, so the task still matches its latest event.
local function store_options(t)
  local OPTIONS_POSITION = 21
  local row = cmsgpack.unpack(redis.call('HGET', k_task(t.n), 'row'))
  row[OPTIONS_POSITION] = next(t.options) and t.options or nil
  redis.call('HSET', k_task(t.n), 'row', cmsgpack.pack(row))
end

-- Returns the top-level task of a part, or else the task itself. Only parts have a `depth`.
local function root_of(t)
  local parent = t.options.depth and load_task(t.options.parent)
  return parent and root_of(parent) or t
end

local function stored(n)
  return redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata')
end

-- Adds to a field of a hash, and deletes the field at 0.
local function add_count(key, field, delta)
  if redis.call('HINCRBY', key, field, delta) == 0 then redis.call('HDEL', key, field) end
end

-- Counts the unfinished tasks with each type and set of required roles. Their number limits the work of a claim.
-- All unfinished tasks count, because delayed, waiting and held ones return to the queues without a check. Tasks
-- without a type and roles do not count. Each member has a separate limit, so that nobody uses up another's.

-- Returns the key that counts the tasks with this signature, and how many signatures it may have.
local function kinds_of(sig)
  local KINDS_MAX = 500
  local MEMBER_KINDS_MAX = 50
  local member = member_in(sig)
  if member == '' then return k_kinds, KINDS_MAX end
  return k_memberkinds(member), MEMBER_KINDS_MAX
end

-- Returns an error if a new task with this signature would exceed the limit of different signatures, else nil.
local function refuse_kind(sig)
  local kinds, kinds_max = kinds_of(sig)
  if sig == '' then return nil end
  if redis.call('HLEN', kinds) >= kinds_max and redis.call('HEXISTS', kinds, sig) == 0 then
    return refuse(LIMIT, 'unfinished tasks have too many different types and sets of required roles',
      'reason', 'requires', 'limit', kinds_max)
  end
end

local function count_kind(t)
  if t.sig == '' then return end
  t.options.is_counted = true
  add_count(kinds_of(t.sig), t.sig, 1)
end

local function discount_kind(t)
  if not t.options.is_counted then return end
  t.options.is_counted = nil
  add_count(kinds_of(t.sig), t.sig, -1)
end

-- Adds a task to the indexes by label and by parent.
local function add_related(t)
  for _, label in ipairs(t.options.labels or {}) do redis.call('ZADD', k_labelled(label), t.n, t.n) end
  if t.options.parent then redis.call('ZADD', k_children(t.options.parent), t.n, t.n) end
end

local function relabel(t, labels)
  for _, label in ipairs(t.options.labels or {}) do redis.call('ZREM', k_labelled(label), t.n) end
  t.options.labels = labels[1] and labels or nil
  add_related(t)
end

-- Returns the number of a stored comment that is an instruction (see instructions.lua), else nil.
local function instruction_number(comment) return tonumber(string.match(comment, '^{"at":%d+,"number":(%d+)') or '') end

-- Deletes a task's oldest comment, except the newest instructions: no flood of comments may displace them.
local function delete_oldest_comment(n)
  local INSTRUCTIONS_KEPT = 50
  local instructions = 0
  local oldest
  for _, comment in ipairs(redis.call('LRANGE', k_comments(n), 0, -1)) do
    local number = instruction_number(comment)
    if number then instructions = instructions + 1 end
    if not number or instructions > INSTRUCTIONS_KEPT then oldest = comment end
  end
  redis.call('LREM', k_comments(n), -1, oldest)
end

-- Stores a comment, and returns the event's position. `fields` is JSON that ends with a comma, or ''.
local function push_comment(n, fields, by, text)
  local COMMENTS_MAX = 100
  local comment = '"by":"' .. by .. '","text":' .. text .. '}'
  local length = redis.call('LPUSH', k_comments(n), string.format('{"at":%d,', now_ms) .. fields .. comment)
  if length > COMMENTS_MAX then delete_oldest_comment(n) end
  return emit('task.commented', 't-' .. n, '{' .. comment)
end

-- Adds a comment (a JSON string) to task n, and returns the event's position. Above COMMENTS_MAX the oldest comments
-- are deleted; their events remain. A caller that cannot change the task is a `guest`, whose comment reaches only their
-- own agents. A question is exempt, because the task's user reads it before any agent.
local function add_comment(n, by, text, is_question)
  local is_guest = not is_question and refuse_task(load_task(n))
  local guest = is_guest and '"guest":"' .. person(calling_member()) .. '",' or ''
  return push_comment(n, guest, by, text)
end
