-- partition: detects a network partition from the reports of observers.
-- uses  clock event
-- KEYS  reports reportage lost partition

local REPORT_MS = 2000 -- how long a report is valid

local function expire_reports()
  local latest_ms = string.format('(%d', now_ms + REPORT_MS)  -- a report is later if the clock was set back
  for _, range in ipairs({{'-inf', now_ms}, {latest_ms, '+inf'}}) do
    for _, observer in ipairs(redis.call('ZRANGEBYSCORE', k_reportage, range[1], range[2])) do
      redis.call('ZREM', k_reportage, observer)
      redis.call('HDEL', k_reports, observer)
      redis.call('HDEL', k_lost, observer)
    end
  end
end

-- Returns the sorted observers, and their views of each subject's newest incarnation: {observer, subject, is_reached}.
local function load_reports()
  local observers = redis.call('HKEYS', k_reports)
  local views = {}
  local newest = {}
  local current = {}
  table.sort(observers)
  for _, observer in ipairs(observers) do
    for _, view in ipairs(cmsgpack.unpack(redis.call('HGET', k_reports, observer))) do
      local subject, is_reached, incarnation = unpack(view)
      newest[subject] = math.max(newest[subject] or 0, incarnation)
      views[#views + 1] = {observer, subject, is_reached, incarnation}
    end
  end
  for _, view in ipairs(views) do
    local _, subject, _, incarnation = unpack(view)
    if incarnation == newest[subject] then current[#current + 1] = view end
  end
  return observers, current
end

-- Finds the observers who do not reach each other.
-- An observer and a subject are connected if one reaches the other and neither reports the opposite. All that are
-- connected, also through others, are on one side. A side is cut off if somebody on it does not reach somebody on
-- another side.
-- Returns the sides that are cut off, as {{observer, ...}, ...}. The algorithm is union-find: `parent` links the
-- nodes of a side into a tree, whose root identifies the side.
local function find_sides()
  if redis.call('EXISTS', k_lost) == 0 then return {} end
  local observers, views = load_reports()
  local parent = {}
  local is_lost = {}
  local is_cut = {}
  local function root(node)
    while parent[node] ~= node do
      parent[node] = parent[parent[node]] -- shortens the path for later calls
      node = parent[node]
    end
    return node
  end
  for _, observer in ipairs(observers) do parent[observer] = observer end
  for _, view in ipairs(views) do
    local observer, subject, is_reached = unpack(view)
    if not is_reached then is_lost[observer .. ' ' .. subject] = true end
  end
  for _, view in ipairs(views) do
    local observer, subject, is_reached = unpack(view)
    if is_reached and not is_lost[subject .. ' ' .. observer] then
      parent[subject] = parent[subject] or subject
      parent[root(subject)] = root(observer)
    end
  end
  for _, view in ipairs(views) do
    local observer, subject, is_reached = unpack(view)
    if not is_reached and parent[subject] and root(observer) ~= root(subject) then
      is_cut[root(observer)] = true
      is_cut[root(subject)] = true
    end
  end
  local sides = {}
  local side_of = {}
  for _, observer in ipairs(observers) do
    local side = root(observer)
    if is_cut[side] then
      if not side_of[side] then
        side_of[side] = {}
        sides[#sides + 1] = side_of[side]
      end
      table.insert(side_of[side], observer)
    end
  end
  return sides
end

-- Updates the partition state of a workspace, with an event when a partition begins and when it ends.
-- Sides are cut off -> after REPORT_MS, partition.detected -> all are connected -> after HEAL_AFTER_MS,
-- partition.healed. An observer that died is no partition: after REPORT_MS, its last report has expired.
-- Returns {has_event, since_ms, sides (JSON)}; since_ms is 0 unless a partition was detected.
local CHECK_EVERY_MS = 250
local HEAL_AFTER_MS = 1000
local function settle_partition()
  local stored_since_ms, stored_sides, detected, stored_joined_ms, checked_ms =
    unpack(redis.call('HMGET', k_partition, 'sinceMs', 'sides', 'detected', 'joinedMs', 'checkedMs'))
  local since_ms = math.min(stored_since_ms or now_ms, now_ms)
  local sides = stored_sides or '[]'
  local is_detected = detected == '1'
  local function payload() return string.format('{"sinceMs":%d,"sides":%s}', since_ms, sides) end
  if math.abs(now_ms - (checked_ms or 0)) < CHECK_EVERY_MS then return {0, is_detected and since_ms or 0, sides} end
  expire_reports()
  if redis.call('EXISTS', k_reports) == 1 then redis.call('HSET', k_partition, 'checkedMs', now_ms) end
  local cut_off = find_sides()
  if #cut_off > 0 then
    sides = cjson.encode(cut_off)
    redis.call('HSET', k_partition, 'sinceMs', since_ms, 'sides', sides)
    redis.call('HDEL', k_partition, 'joinedMs')
    if is_detected then return {0, since_ms, sides} end
    if now_ms - since_ms < REPORT_MS then return {0, 0, sides} end
    redis.call('HSET', k_partition, 'detected', 1)
    emit('partition.detected', 'fleet', payload())
    return {1, since_ms, sides}
  end
  local joined_ms = math.min(stored_joined_ms or now_ms, now_ms)
  if is_detected and now_ms - joined_ms < HEAL_AFTER_MS then
    redis.call('HSET', k_partition, 'joinedMs', joined_ms)
    return {0, since_ms, sides}
  end
  redis.call('HDEL', k_partition, 'sinceMs', 'sides', 'detected', 'joinedMs')
  if not is_detected then return {0, 0, sides} end
  emit('partition.healed', 'fleet', payload())
  return {1, 0, sides}
end
