-- path_leases: the files that sessions have leased, and those that they wait for.
-- uses  event agent_sessions
-- KEYS  active leases leasepaths leased awaited authors

-- A `file` is a string of repository, path and checkout, separated by null characters. A `lease` is a file, another
-- null character and the session. The newest AUTHORS_MAX ended leases are kept, since their changes may be uncommitted.
local PATHS_MAX = 100
local AUTHORS_MAX = 2000
local AUTHORS_KEPT_MS = 2592000000 -- 30 days

-- Returns a file's repository, path and checkout.
local function split_file(file) return string.match(file, '^(%Z*)%z(%Z*)%z(%Z*)$') end

-- Returns a lease's file and session.
local function split_lease(lease) return string.match(lease, '^(.*)%z(.*)$') end

local function absolute(file)
  local _, path, checkout = split_file(file)
  return checkout .. (string.sub(path, 1, 1) == '/' and '' or '/') .. path
end

-- Leases a file to session i.
local function add_path(i, file)
  redis.call('ZADD', k_leased(i), now_ms, file)
  redis.call('ZADD', k_leases, 0, file .. '\0' .. i)
  redis.call('ZADD', k_leasepaths, 0, absolute(file) .. '\0' .. file .. '\0' .. i)
end

-- Writes events that list files, each with up to PATHS_MAX files of one checkout. Returns the last position, or nil.
local function emit_paths(type, i, files, payload)
  local position
  payload.instanceId = i
  payload.paths = {}
  for at, file in ipairs(files) do
    local _, path, checkout = split_file(file)
    table.insert(payload.paths, path)
    payload.checkout = checkout
    local is_last = not files[at + 1] or select(3, split_file(files[at + 1])) ~= checkout
    if is_last or #payload.paths == PATHS_MAX then
      position = emit(type, i, (string.gsub(cjson.encode(payload), '\\/', '/')))
      payload.paths = {}
    end
  end
  return position
end

-- Ends session i's leases on files, and records it as their author. Returns the last event's position, or nil.
local function release_paths(i, files, reason)
  if not files[1] then return end
  local leases = {}
  local paths = {}
  local began = redis.call('ZMSCORE', k_leased(i), unpack(files))
  for at, file in ipairs(files) do
    leases[at] = file .. '\0' .. i
    paths[at] = absolute(file) .. '\0' .. leases[at]
    redis.call('ZADD', k_authors, now_ms, string.format('%d', began[at] or now_ms) .. '\0' .. leases[at])
  end
  redis.call('ZREMRANGEBYRANK', k_authors, 0, -AUTHORS_MAX - 1)
  redis.call('PEXPIRE', k_authors, AUTHORS_KEPT_MS)
  redis.call('ZREM', k_leased(i), unpack(files))
  redis.call('ZREM', k_leases, unpack(leases))
  redis.call('ZREM', k_leasepaths, unpack(paths))
  return emit_paths('path.released', i, files, {reason = reason})
end

-- Ends all leases and waits of session i. Returns the last event's position, or nil.
local function release_all_paths(i, reason)
  if reason ~= 'task ended' then redis.call('ZREM', k_active, i) end
  redis.call('DEL', k_awaited(i)) -- the work that needed these files is over
  return release_paths(i, redis.call('ZRANGE', k_leased(i), 0, -1), reason)
end

local AWAITED_MAX = 20
local AWAITED_MS = 86400000 -- 1 day
local NAMED_MAX = 3

-- Records the files that instance i was denied. Its next hook after they are free returns a message about them.
local function await_files(i, files)
  for _, file in ipairs(files) do redis.call('ZADD', k_awaited(i), 'NX', now_ms, file) end
  redis.call('ZREMRANGEBYRANK', k_awaited(i), 0, -AWAITED_MAX - 1)
  redis.call('PEXPIRE', k_awaited(i), AWAITED_MS)
end

-- Returns the session that holds a file, or nil if it is free. Leases of inactive sessions other than `me` are ignored.
local function holder_of(file, me)
  for _, lease in ipairs(redis.call('ZRANGEBYLEX', k_leases, '[' .. file .. '\0', '(' .. file .. '\1')) do
    local name = string.match(lease, '%Z*$')
    if name == me or is_active(name) then return name end
  end
end

local function quote_path(file) -- like `quote_name` in errors.py
  local path = string.match(file, '^%Z*%z(%Z*)')
  if string.find(path, '^[%w_./@+-]+$') then return path end
  return '"' .. string.gsub(string.gsub(path, '["\\]', '\\%0'), '%c', ' ') .. '"'
end

-- Returns a message for the model (a JSON string) about the awaited files that are free now, or nil. Instance i stops
-- waiting for them, so each file is reported once.
local function describe_free(i)
  local me = session_of(i)
  local paths = {}
  for _, file in ipairs(redis.call('ZRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, me)
    if not holder then paths[#paths + 1] = quote_path(file) end
    if not holder or holder == me then redis.call('ZREM', k_awaited(i), file) end
  end
  if not paths[1] then return end
  local more = #paths > NAMED_MAX and ' and ' .. #paths - NAMED_MAX .. ' more' or ''
  return cjson.encode('You can change ' .. table.concat(paths, ', ', 1, math.min(#paths, NAMED_MAX))
    .. more .. ' now. Read the latest version first.')
end

-- Returns the time until the first lease that instance i waits for expires: 0 if a file is free, nil if it awaits none.
local function free_in_ms(i)
  local me = session_of(i)
  local soonest
  for _, file in ipairs(redis.call('ZRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, me)
    if not holder then return 0 end
    -- The end of a running call shortens the time to IDLE_MS.
    if holder ~= me then soonest = math.min(soonest or IDLE_MS, redis.call('ZSCORE', k_active, holder) - now_ms) end
  end
  return soonest
end

-- Returns the path of the most recently awaited file that another session still holds, or ''.
local function awaited_path(i)
  for _, file in ipairs(redis.call('ZREVRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, session_of(i))
    if holder and holder ~= session_of(i) then return (string.match(file, '^%Z*%z(%Z*)')) end
  end
  return ''
end

local CYCLE_MAX = 20

-- Returns the cycle of sessions that wait for each other's files and that includes i, as {{session, file}, ...}, or {}.
-- Each session holds the file that the one before it waits for. The depth-first search visits at most CYCLE_MAX
-- sessions. The session that began to wait last comes first: it closed the cycle, so it has to hand over its file.
local function find_deadlock(i)
  local seen = {}
  local count = 0
  local cycle = {}
  local function leads_back(waiter)
    seen[waiter] = true
    count = count + 1
    for _, file in ipairs(redis.call('ZRANGE', k_awaited(waiter), 0, -1)) do
      local holder = holder_of(file, waiter) or waiter
      local may_visit = not seen[holder] and count < CYCLE_MAX
      if holder ~= waiter and (holder == i or (may_visit and leads_back(holder))) then
        table.insert(cycle, 1, {holder, file})
        return true
      end
    end
  end
  leads_back(i)
  local first = 1
  local newest_ms = 0
  for at, link in ipairs(cycle) do
    local session = link[1]
    local since_ms = tonumber(redis.call('ZRANGE', k_awaited(session), -1, -1, 'WITHSCORES')[2])
    local wins_tie = since_ms == newest_ms and session > cycle[first][1]
    if since_ms > newest_ms or wins_tie then
      first = at
      newest_ms = since_ms
    end
  end
  -- Rotate the cycle so that it starts with that session.
  for _ = 2, first do table.insert(cycle, table.remove(cycle, 1)) end
  return cycle
end
