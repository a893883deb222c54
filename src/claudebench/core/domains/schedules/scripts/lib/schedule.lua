-- schedule: the row, the history and the runs of schedules.
-- uses  new_task
-- KEYS  schedules schedule schedulehistory task meta
--
-- Defines plan_run(name, next_ms, read_ms), which sets the time of the next run, calculated from the time `read_ms`;
-- is_busy(name, overlap) -> whether the last task has not finished and no other may run beside it;
-- schedule_row(name, next_ms) -> the fields of a list, with '' for missing ones;
-- record_run(name, outcome, fields) -> payload of the event, which adds a run to the history;
-- miss(name, from_ms, until_ms) -> position, which records runs that do not start; miss_due(name) does so for one that
-- is due; start_task(name, scheduled_ms, new, aging_setting) -> position, n, which creates the task of a run with
-- new_task; and refuse_schedule(name) -> error or nil, for a caller that must not change the schedule.
local HISTORY_MAX = 100
local function refuse_schedule(name)
  local spec = redis.call('HGET', k_schedule(name), 'spec')
  return spec and refuse_other(cjson.decode(spec).member or '', 'the schedule ' .. name)
end

local function plan_run(name, next_ms, read_ms)
  redis.call('ZADD', k_schedules, next_ms, name)
  local newest_ms = redis.call('HGET', k_meta, 'schedulesMs') or 0
  if tonumber(read_ms) > tonumber(newest_ms) then redis.call('HSET', k_meta, 'schedulesMs', read_ms) end
end

local function status_of(n)
  local row = redis.call('HGET', k_task(n), 'row')
  return row and cmsgpack.unpack(row)[1] or ''
end

local function is_busy(name, overlap)
  local status = status_of(redis.call('HGET', k_schedule(name), 'last') or '')
  return overlap == 'skip' and (status == 'pending' or status == 'in_progress')
end

local function schedule_row(name, next_ms)
  local row = redis.call('HMGET', k_schedule(name), 'spec', 'version', 'createdMs', 'createdBy', 'last', 'problem')
  for index = 1, 6 do row[index] = row[index] or '' end
  local last_task = row[5]
  return {name, next_ms, status_of(last_task), unpack(row)}
end

local function record_run(name, outcome, fields)
  redis.call('LPUSH', k_schedulehistory(name),
    '{"atMs":' .. now_ms .. ',"outcome":"' .. outcome .. '",' .. fields .. '}')
  redis.call('LTRIM', k_schedulehistory(name), 0, HISTORY_MAX - 1)
  return '{"name":"' .. name .. '",' .. fields .. '}'
end

local function miss(name, from_ms, until_ms)
  local runs = '"scheduledMs":' .. from_ms .. ',"untilMs":' .. until_ms
  return emit('schedule.missed', name, record_run(name, 'missed', runs))
end

local function miss_due(name)
  local due_ms = redis.call('ZSCORE', k_schedules, name)
  if due_ms and due_ms ~= 'inf' and tonumber(due_ms) <= now_ms then miss(name, due_ms, now_ms) end
end

local function start_task(name, scheduled_ms, new, aging_setting)
  local _, n = new_task(new, aging_setting)
  redis.call('HSET', k_schedule(name), 'last', n)
  local run = '"taskId":"t-' .. n .. '"'
  if scheduled_ms ~= '' then run = run .. ',"scheduledMs":' .. scheduled_ms end
  return emit('schedule.triggered', name, record_run(name, 'triggered', run)), n
end
