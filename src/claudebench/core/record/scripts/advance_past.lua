-- advance_past: moves the log and the task counter past a recorded position.
-- So a store that lost data does not reuse positions or task numbers.
--
-- flags  allow-oom
-- KEYS  ev meta
-- ARGV  ms seq counter exact
-- Returns 1 if the log was behind ms-seq and has been moved there, else 0. Safe to repeat.
local NONE = '0-0'
-- The store may have issued numbers that were not recorded. It loses at most 2 s and issues fewer numbers in that time.
-- They are skipped if the log was behind, or if that is not known (`exact` is '').
local SKIPPED = 100000
local last = NONE
if redis.call('EXISTS', k_ev) == 1 then
  local info = redis.call('XINFO', 'STREAM', k_ev)
  for i = 1, #info, 2 do if info[i] == 'last-generated-id' then last = info[i + 1] end end
end
local last_ms, last_seq = string.match(last, '(%d+)-(%d+)')
last_ms, last_seq, ms, seq = tonumber(last_ms), tonumber(last_seq), tonumber(ms), tonumber(seq)
local is_behind = last_ms < ms or (last_ms == ms and last_seq < seq)
local current = tonumber(redis.call('HGET', k_meta, 'seq') or 0)
local highest = math.max(current, tonumber(counter)) + ((is_behind or exact == '') and SKIPPED or 0)
if highest > current then redis.call('HSET', k_meta, 'seq', string.format('%.0f', highest)) end
if not is_behind then return 0 end
local id = string.format('%.0f-%.0f', ms, seq)
if last ~= NONE then redis.call('XSETID', k_ev, id)
else
  redis.call('XADD', k_ev, id, 'type', '')
  redis.call('XDEL', k_ev, id)
end
return 1
