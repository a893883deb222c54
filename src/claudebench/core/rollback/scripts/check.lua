-- check: compares a workspace with what a server has witnessed there, before that server changes it.
--
-- flags  allow-oom
-- uses  clock event position loss
-- KEYS  meta writers numbers ev evmeta
-- ARGV  given_ms actor meta writer server run runs servers position number skip wait_ms is_doubted promotion
-- `run` is the run_id of this store process. `runs` has all primaries' ids, and `servers` the names of all running
-- servers, or is '' while they are unknown. Counters are raised unless it is certain that nothing was lost. Another
-- writer has `wait_ms` to confirm its position. `promotion` is '' unless this process was a replica. Safe to repeat.
-- Returns {position of the log after a report or '', last number, 1 if a later call has to settle a writer}.
--
-- The floor of epochs, terms and versions grows faster with the clock than scripts can issue them, so it is above
-- those that were lost. It stays below 10^14, from which Lua writes numbers with an exponent.
local ORIGIN_MS = 1735689600000
local PER_MS = 50
local FLOOR_MAX = 9e13
local FLOOR_STEP = 1000000
local SKIPPED_MAX = 20
local OVERLAP_MS = 15000 -- after a planned Sentinel failover, the old primary accepts writes for about 10 s
local has_log = not string.find(K, '{_}', 1, true)
local counter_key = has_log and k_meta or k_numbers
local counter = has_log and 'seq' or 'question'
local last_run, raised_run, fork, since_ms = unpack(redis.call('HMGET', k_meta, 'run', 'raisedRun', 'fork', 'runMs'))
local last_number = tonumber(redis.call('HGET', counter_key, counter) or 0)

-- Lists this writer, and removes the others that are still unconfirmed, or whose server is gone, after `wait_ms`. A
-- writer is unconfirmed if it last checked an earlier store process. Returns whether any writer is unconfirmed, whether
-- such a writer was removed, and whether any writer still has time.
local function check_writers()
  local entries = redis.call('HGETALL', k_writers)
  local is_missing = false
  local is_overdue = false
  local is_open = false
  for at = 1, #entries, 2 do
    local writer_run, writer_server, listed_ms = string.match(entries[at + 1], '(%S*) (%S+) (%d+)')
    local is_unconfirmed = not string.find(runs, writer_run, 1, true)
    if entries[at] ~= writer and (is_unconfirmed or not string.find(servers, writer_server, 1, true)) then
      local waiting_since_ms = is_unconfirmed and since_ms or listed_ms
      local has_waited = math.abs(now_ms - waiting_since_ms) >= tonumber(wait_ms)
      if is_unconfirmed then is_missing = true end
      if has_waited and (is_unconfirmed or servers ~= '') then
        redis.call('HDEL', k_writers, entries[at])
        if is_unconfirmed then is_overdue = true end
      else
        is_open = true
      end
    end
  end
  redis.call('HSET', k_writers, writer, run .. ' ' .. server .. ' ' .. now_ms)
  return is_missing, is_overdue, is_open
end

-- Raises a floor in `meta` to a value derived from the clock. If it is that high already, a new store process raises it
-- by FLOOR_STEP.
local function raise_floor(field)
  local floor = tonumber(redis.call('HGET', k_meta, field) or 0)
  local latest_ms = math.max(now_ms, tonumber(string.match(position, '%d+') or 0))
  local by_clock = math.min((latest_ms + 1 - ORIGIN_MS) * PER_MS, FLOOR_MAX)
  if by_clock > floor then
    floor = by_clock
  elseif last_run ~= run then
    floor = floor + FLOOR_STEP
  end
  redis.call('HSET', k_meta, field, floor)
end

-- Remembers the last SKIPPED_MAX ranges of task numbers that were lost or skipped, so that `task.get` can explain them.
local function record_skipped(first, last)
  local ranges = cmsgpack.unpack(redis.call('HGET', k_meta, 'skipped') or cmsgpack.pack({}))
  ranges[#ranges + 1] = {first, last}
  if #ranges > SKIPPED_MAX then table.remove(ranges, 1) end
  redis.call('HSET', k_meta, 'skipped', cmsgpack.pack(ranges))
end

-- Moves numbers, epochs and lock terms past all that may have been lost. `skip` is added once for each store process.
local function raise_counters()
  local first_skipped = last_number + 1
  last_number = math.max(last_number, tonumber(number))
  if raised_run ~= run then last_number = last_number + skip end
  if has_log and last_number >= first_skipped then record_skipped(first_skipped, last_number) end
  redis.call('HSET', counter_key, counter, last_number)
  redis.call('HSET', k_meta, 'raisedRun', run)
  raise_floor('floor')
  raise_floor('lockTerm')
end

-- Makes all later events get a position after `last`. The caller must then emit an event, at which the log ends.
local function skip_positions(last)
  if redis.pcall('XADD', k_ev, last, 'type', '') == last then redis.call('XDEL', k_ev, last) end
end

-- Returns nil if the witnessed `position` is in the log or was trimmed. Otherwise skips past it, and returns the last
-- position before the lost events, or ''. `fork` is where the log ended when this store process took over.
-- Other servers may have appended later events since the loss, so the log must contain the position itself. If this
-- writer is listed for a former process, a position after the fork belongs to another event.
local function find_hole(listed_run)
  if not is_before(redis.call('HGET', k_evmeta, 'trimmed') or '', position) then return nil end
  local entry = redis.call('XREVRANGE', k_ev, position, '-', 'COUNT', 1)[1]
  local nearest = entry and entry[1]
  if nearest == position and (listed_run == run or not is_before(fork, position)) then return nil end
  skip_positions(position)
  if not nearest then return '' end
  return is_before(fork, nearest) and fork or nearest
end

if last_run ~= run then
  fork = last_position()
  since_ms = now_ms
  redis.call('HSET', k_meta, 'run', run, 'fork', fork, 'runMs', since_ms)
end
local was_in_use = redis.call('EXISTS', k_writers) == 1
local hole = find_hole(string.match(redis.call('HGET', k_writers, writer) or run, '^%S*'))
local is_missing, is_overdue, is_open = check_writers()
local is_lost = hole or (not has_log and tonumber(number) > last_number)
-- A replica can lack even the entry of a writer that no other server has seen.
local is_unsure = is_doubted == '1' or (last_run and promotion ~= '')
if is_lost or (last_run ~= run and (is_missing or is_unsure)) then raise_counters() end
-- Servers take roles without a position in the reply, so nobody could confirm them.
if is_lost or (last_run ~= run and (was_in_use or is_unsure)) then raise_floor('roleFloor') end
if has_log and last_run ~= run and is_unsure and promotion ~= '' then
  skip_positions(string.format('%d-0', now_ms + OVERLAP_MS))
  emit('store.primary_changed', '-', '{}')
end
if hole then report_loss(hole, position, true) end
if is_overdue and has_log then report_loss(fork, '', false) end
local position_after_loss = (hole or is_overdue) and last_position() or ''
return {position_after_loss, last_number, is_open and 1 or 0}
