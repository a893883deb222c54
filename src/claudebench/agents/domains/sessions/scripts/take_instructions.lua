-- take_instructions: returns the instructions that the session `actor` has not received, oldest first, and only once.
--
-- flags  allow-oom
-- uses  session task persons agent_sessions instructions runs event
-- KEYS  unread
-- ARGV  given_ms actor meta
-- A reply has at most about REPLY_BYTES; the next hook returns the rest. Returns {position, {row, ...}}, with rows as
-- in instruction_rows.
local REPLY_BYTES = 6000
local HEADING_BYTES = 100
local rows = {}
local bytes = 0
local delivered = 0

-- Adds a row to the reply. Returns false if the reply is full.
local function add_row(row)
  bytes = bytes + HEADING_BYTES + #row[1]
  if rows[1] and bytes > REPLY_BYTES then return false end
  rows[#rows + 1] = row
  return true
end

-- Returns whether the session has all of a task's instructions now.
local function take_from_task(t)
  -- The call that this hook follows may have ended the task.
  local is_reader = t and (reader_of(t) == actor or finished(t) and t.owner == actor)
  if not is_reader then return true end
  local progress = load_progress(t)
  for _, row in ipairs(instruction_rows(t, actor, progress.sent + 1, progress.count)) do
    if not add_row(row) then break end
    withdraw_report(t)
    progress.sent = instruction_number(row[1])
  end
  delivered = delivered + mark_delivered(t, progress)
  return progress.sent == progress.count
end

local function take(entry)
  local n = pointed_task(entry)
  if n then return take_from_task(load_task(n)) end
  local run = worker_task_of(actor)
  if not add_row({entry, run and prompt_code(run) or '', ''}) then return false end
  add_to_memory(actor, entry)
  delivered = delivered + 1
  return true
end

for _, t in ipairs(tasks_read_by(actor)) do -- the inbox may have expired
  local progress = load_progress(t)
  if progress.sent < progress.count then notify_reader(actor, t) end
end
for _, entry in ipairs(redis.call('LRANGE', k_unread(actor), 0, -1)) do
  if is_instruction(entry) and take(entry) then redis.call('LREM', k_unread(actor), 1, entry) end
end
if delivered > 0 then emit('session.messages_read', actor, cjson.encode({count = delivered})) end
return {last_position(), rows}
