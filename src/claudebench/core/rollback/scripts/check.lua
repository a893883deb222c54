-- check: compares a workspace with what a server has witnessed there, before that server changes it.
--
-- flags  allow-oom
-- uses  clock event position loss
-- KEYS  meta writers numbers ev evmeta
-- ARGV  given_ms actor meta writer server run runs servers position number skip wait_ms is_doubted promotion
-- `run` is the run_id of this store process. `runs` has those of all primaries, and `servers` the names of all running
-- servers, or is '' while they are unknown. Counters are raised unless it is certain that nothing was lost. Another
-- writer has `wait_ms` to confirm its position. `promotion` is '' unless this process was a replica. Safe to repeat.
-- Returns {position of the log after a report or '', last number, 1 if a later call has to settle a writer}.
--
-- The floor of epochs, terms and versions grows faster with the clock than scripts can issue them, so it is above
-- those that were lost. It stays below 10^14, from which Lua writes numbers with an exponent.
local ORIGIN_MS, PER_MS, FLOOR_MAX, FLOOR_STEP = 1735689600000, 50, 9e13, 1000000
local OVERLAP_MS = 15000 -- after a planned Sentinel failover, the old primary accepts writes for about 10 s
local has_log = not string.find(K, '{_}', 1, true)
local counter_key, counter = has_log and k_meta or k_numbers, has_log and 'seq' or 'question'
local last_run, raised_run, fork, since_ms = unpack(redis.call('HMGET', k_meta, 'run', 'raisedRun', 'fork', 'runMs'))
local last_number = tonumber(redis.call('HGET', counter_key, counter) or 0)

local function check_writers()
  local entries, is_missing, is_overdue, is_open = redis.call('HGETALL', k_writers), false, false, false
  for at = 1, #entries, 2 do
    local its_run, its_server, listed_ms = string.match(entries[at + 1], '(%S*) (%S+) (%d+)')
    local is_unconfirmed = not string.find(runs, its_run, 1, true)
    if entries[at] ~= writer and (is_unconfirmed or not string.find(servers, its_server, 1, true)) then
      local is_due = math.abs(now_ms - (is_unconfirmed and since_ms or listed_ms)) >= tonumber(wait_ms)
        and (is_unconfirmed or servers ~= '')
      if is_due then redis.call('HDEL', k_writers, entries[at]) end
      is_missing, is_open = is_missing or is_unconfirmed, is_open or not is_due
      is_overdue = is_overdue or (is_unconfirmed and is_due)
    end
  end
  redis.call('HSET', k_writers, writer, run .. ' ' .. server .. ' ' .. now_ms)
  return is_missing, is_overdue, is_open
end

local function raise_floor(field)
  local former = tonumber(redis.call('HGET', k_meta, field) or 0)
  local latest_ms = math.max(now_ms, tonumber(string.match(position, '%d+') or 0))
  local by_clock = math.min((latest_ms + 1 - ORIGIN_MS) * PER_MS, FLOOR_MAX)
  redis.call('HSET', k_meta, field, by_clock > former and by_clock or former + (last_run ~= run and FLOOR_STEP or 0))
end

local function raise_counters()
  last_number = math.max(last_number, tonumber(number)) + (raised_run ~= run and skip or 0)
  redis.call('HSET', counter_key, counter, last_number)
  redis.call('HSET', k_meta, 'raisedRun', run)
  raise_floor('floor')
  raise_floor('lockTerm')
end

-- No later event gets this position or an earlier one. The caller then emits an event, at which the log ends.
local function skip_positions(last)
  if redis.pcall('XADD', k_ev, last, 'type', '') == last then redis.call('XDEL', k_ev, last) end
end

-- Other servers may have appended later events since the loss, so the log must contain the position itself. If this
-- writer is listed for a former process, a position after the fork belongs to another event.
local function find_hole(listed_run)
  if not is_before(redis.call('HGET', k_evmeta, 'trimmed') or '', position) then return nil end
  local before = redis.call('XREVRANGE', k_ev, position, '-', 'COUNT', 1)[1]
  if before and before[1] == position and (listed_run == run or not is_before(fork, position)) then return nil end
  skip_positions(position)
  return before and (is_before(fork, before[1]) and fork or before[1]) or ''
end

if last_run ~= run then
  fork, since_ms = last_position(), now_ms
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
return {(hole or is_overdue) and last_position() or '', last_number, is_open and 1 or 0}
