-- report: stores the progress of a task and appends its output to the log, for its holder.
--
-- uses  presence sweep transitions refuse event advice_extension
-- KEYS  task evmeta
-- ARGV  given_ms actor meta n instance epoch progress output output_bytes unfinished
-- `progress` and `output` are the payloads of the events, '' for none. Returns {position}. `outputAfter` is a position
-- before the first output. If subscribers do not read, the log cannot be trimmed. Output is refused before it fills the
-- store. The next event repeats the `unfinished` last line, so that readers recognise a secret that is split.
local OUTPUT_MAX = 1048576
local LARGE_MAX = 536870912
local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local refusal = not_holder(t, instance, epoch)
if refusal then return refusal end
if t.status ~= 'in_progress' then
  return refuse(CONFLICT, 'the task is reserved; claim it first', 'status', t.status)
end
local written = (redis.call('HGET', k_task(t.n), 'outputBytes') or 0) + output_bytes
if output ~= '' and written > OUTPUT_MAX then
  return refuse(LIMIT, 'a task can have 1 MiB of output; from now on, report only progress',
    'reason', 'output', 'limit', OUTPUT_MAX)
end
if output ~= '' and tonumber(redis.call('HGET', k_evmeta, 'largeBytes') or 0) > LARGE_MAX then
  return refuse(LIMIT, 'the log is full of events that subscribers have not read' .. advise_on_full_log(),
    'reason', 'log', 'limit', LARGE_MAX)
end

local position
if progress ~= '' then
  redis.call('HSET', k_task(t.n), 'progress', cmsgpack.pack({t.epoch, now_ms, progress}))
  position = emit('task.progressed', 't-' .. t.n, progress)
end
if output ~= '' then
  redis.call('HSETNX', k_task(t.n), 'outputAfter', last_position())
  local before = redis.call('HGET', k_task(t.n), 'outputLine') or ''
  if before ~= '' then output = string.sub(output, 1, -2) .. ',"before":' .. cjson.encode(before) .. '}' end
  redis.call('HSET', k_task(t.n), 'outputBytes', written, 'outputLine', unfinished)
  position = emit('task.output', 't-' .. t.n, output)
end
return {position}
