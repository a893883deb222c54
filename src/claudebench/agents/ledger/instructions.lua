-- instructions: the comments that a task's user has sent in person, and how far the task's agent has read them.
-- uses  clock task persons agent_sessions refuse
-- KEYS  task comments unread session
--
-- Instructions are numbered from 1. A task's `progress` through them has these fields:
--   count      the newest number
--   delivered  the newest that any agent has received
--   sent       the newest that the current conversation has received, by its prompt or by a hook
--   read       the newest that the worker's finished work takes into account
--   landed     `count` when the change last landed
--   epoch      the attempt whose worker has reported `read` and `code`
--   code       a secret of the agent's prompt, by which it tells instructions from imitations
--   is_closed  the work is about to land, or has landed
local UNDELIVERED_MAX = 40 -- below INSTRUCTIONS_KEPT, because answers and rejections are never refused
local INSTRUCTION_START = '{"isInstruction":true,'

local function load_progress(t)
  local packed = redis.call('HGET', k_task(t.n), 'instructions')
  return packed and cmsgpack.unpack(packed) or {count = 0, delivered = 0, sent = 0, read = 0, landed = 0}
end

local function store_progress(t, progress) redis.call('HSET', k_task(t.n), 'instructions', cmsgpack.pack(progress)) end

-- Returns whether an entry of a session's inbox is an instruction, or points to a task's instructions.
local function is_instruction(entry) return string.sub(entry, 1, #INSTRUCTION_START) == INSTRUCTION_START end

local function pointer_to(t) return INSTRUCTION_START .. '"n":' .. t.n .. '}' end

-- Returns the number of the task to which an entry of the inbox points, or nil.
local function pointed_task(entry) return string.match(entry, '"n":(%d+)}$') end

-- Makes the next hook of session i look at a task's instructions. They stay with the task, which outlives the inbox.
local function notify_reader(i, t)
  if redis.call('EXISTS', k_session(i)) == 0 or redis.call('LPOS', k_unread(i), pointer_to(t)) then return end
  add_to_inbox(i, pointer_to(t))
end

-- Queues an instruction (a JSON string) for session i alone. Returns false if too many are waiting.
local function instruct_session(i, by, text)
  if redis.call('LLEN', k_unread(i)) >= UNREAD_MAX + UNDELIVERED_MAX then return false end
  add_to_inbox(i, INSTRUCTION_START .. string.format('"at":%d,"kind":"received","by":"%s","text":', now_ms, by)
    .. text .. '}')
  return true
end

local function may_instruct(t) return is_in_person(member_in(t.sig)) end

-- Returns an error if a task cannot keep another instruction, else nil.
local function refuse_instruction(t)
  local progress = load_progress(t)
  if progress.count - progress.delivered < UNDELIVERED_MAX then return nil end
  return refuse(LIMIT, 'no agent has read your last ' .. UNDELIVERED_MAX .. ' comments on t-' .. t.n
    .. '; wait for one, or edit the task', 'reason', 'messages', 'limit', UNDELIVERED_MAX)
end

-- Adds an instruction (a JSON string) that the task's user has written or approved.
-- `cause` is an `InstructionCause` or nil. Returns the event's position, and the instruction's number.
local function push_instruction(t, by, text, cause)
  local progress = load_progress(t)
  progress.count = progress.count + 1
  store_progress(t, progress)
  notify_reader(reader_of(t), t)
  local fields = '"number":' .. progress.count .. ',"delivered":false,'
  if cause then fields = fields .. '"cause":"' .. cause .. '",' end
  return push_comment(t.n, fields, by, text), progress.count
end

-- Adds an instruction, or an ordinary comment, which has no number, if the caller is not the task's user in person.
local function add_instruction(t, by, text, cause)
  if not may_instruct(t) then return add_comment(t.n, by, text) end
  return push_instruction(t, by, text, cause)
end

-- Marks the instructions up to `progress.sent` as delivered, and stores the progress. Returns how many were not yet.
local function mark_delivered(t, progress)
  local count = math.max(progress.sent - progress.delivered, 0)
  for at, comment in ipairs(count > 0 and redis.call('LRANGE', k_comments(t.n), 0, -1) or {}) do
    local number = instruction_number(comment)
    if number and number > progress.delivered and number <= progress.sent then
      local marked = string.gsub(comment, '"delivered":false', '"delivered":true', 1)
      redis.call('LSET', k_comments(t.n), at - 1, marked)
    end
  end
  progress.delivered = progress.delivered + count
  store_progress(t, progress)
  return count
end

-- Returns whether a task's work lacks an instruction. Only a worker that tracks instructions can add a round for it.
local function has_unread_instruction(t)
  local progress = load_progress(t)
  return progress.epoch == t.epoch and progress.count > math.max(progress.read, progress.landed)
end

-- From now on, the sender of an instruction learns that it comes too late.
local function close_instructions(t)
  local progress = load_progress(t)
  progress.is_closed = true
  progress.landed = progress.count
  store_progress(t, progress)
end

local function reopen_instructions(t)
  local progress = load_progress(t)
  if not progress.is_closed then return end
  progress.is_closed = nil
  store_progress(t, progress)
end
