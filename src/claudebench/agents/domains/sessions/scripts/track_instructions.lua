-- track_instructions: records for a task's worker which instructions its agent has. Safe to repeat.
--
-- flags  allow-oom
-- uses  runs persons instructions refuse event
-- ARGV  given_ms actor meta n epoch step number code
-- The steps are described in `TrackInstructions`. Returns {position, the newest number that is read, 1 if there is an
-- unread instruction}.
local t = running_task(n, epoch)
if not t then return refuse(STALE, 'the task was cancelled or has another worker') end
local refusal = refuse_other(member_of(t.owner), 'the attempt at t-' .. n)
if refusal then return refusal end

local progress = load_progress(t)
local newest = math.min(tonumber(number), progress.count)
local delivered = 0
progress.epoch = t.epoch
progress.is_closed = nil
if step == 'start' then
  progress.sent = newest
  progress.code = code
elseif step == 'end' then
  progress.sent = math.max(progress.sent, newest)
  progress.read = progress.sent
  delivered = mark_delivered(t, progress)
else
  progress.read = newest
end
store_progress(t, progress)
local has_unread = has_unread_instruction(t)
if step == 'close' and not has_unread then close_instructions(t) end
if delivered > 0 then emit('session.messages_read', reader_of(t), cjson.encode({count = delivered})) end
return {last_position(), progress.read, has_unread and 1 or 0, is_repeatable = true}
