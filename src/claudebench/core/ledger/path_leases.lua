-- path_leases: the files that sessions have leased, and those that they wait for.
-- uses  event agent_sessions
-- KEYS  active leases leasepaths leased awaited authors

-- The files that sessions have leased.
-- A file is a text: its repository, path and checkout, separated by null characters. A lease is the text of a file,
-- another null character and the session. Defines split_file(file) -> repository, path, checkout; split_lease(lease) ->
-- file, session; add_path(i, file); release_paths(i, files, reason); release_all_paths(i, reason); and emit_paths(type,
-- i, files, payload), which writes events: each has files of one checkout, at most PATHS_MAX. The last three return the
-- position of the last event, or nil. The newest AUTHORS_MAX ended leases are kept, since their changes may be
-- uncommitted.
local PATHS_MAX, AUTHORS_MAX, AUTHORS_KEPT_MS = 100, 2000, 2592000000
local function split_file(file) return string.match(file, '^(%Z*)%z(%Z*)%z(%Z*)$') end
local function split_lease(lease) return string.match(lease, '^(.*)%z(.*)$') end

local function absolute(file)
  local _, path, checkout = split_file(file)
  return checkout .. (string.sub(path, 1, 1) == '/' and '' or '/') .. path
end

local function add_path(i, file)
  redis.call('ZADD', k_leased(i), now_ms, file)
  redis.call('ZADD', k_leases, 0, file .. '\0' .. i)
  redis.call('ZADD', k_leasepaths, 0, absolute(file) .. '\0' .. file .. '\0' .. i)
end

local function emit_paths(type, i, files, payload)
  local position
  payload.instanceId, payload.paths = i, {}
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

local function release_paths(i, files, reason)
  if not files[1] then return end
  local leases, paths, began = {}, {}, redis.call('ZMSCORE', k_leased(i), unpack(files))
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

local function release_all_paths(i, reason)
  if reason ~= 'task ended' then redis.call('ZREM', k_active, i) end
  redis.call('DEL', k_awaited(i)) -- the work that needed these files is over
  return release_paths(i, redis.call('ZRANGE', k_leased(i), 0, -1), reason)
end

-- Files that an instance was denied. Its next hook after they are free returns a message about them.
-- Defines await_files(i, files); describe_free(i) -> a JSON string for the model, or nil, which names each file once;
-- free_in_ms(i) -> 0 if one of the files is free, else the time until one is free without an event, or nil if i waits
-- for none; and awaited_path(i) -> the newest of these files that another session still has, or ''. A file is free when
-- its session has released it, and also when this session is not active any more. The newest AWAITED_MAX denied files
-- are kept for AWAITED_MS.
local AWAITED_MAX, AWAITED_MS, NAMED_MAX = 20, 86400000, 3
local function await_files(i, files)
  for _, file in ipairs(files) do redis.call('ZADD', k_awaited(i), 'NX', now_ms, file) end
  redis.call('ZREMRANGEBYRANK', k_awaited(i), 0, -AWAITED_MAX - 1)
  redis.call('PEXPIRE', k_awaited(i), AWAITED_MS)
end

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

local function describe_free(i)
  local me, paths = session_of(i), {}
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

local function free_in_ms(i)
  local me, soonest = session_of(i), nil
  for _, file in ipairs(redis.call('ZRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, me)
    if not holder then return 0 end
    -- The end of a running call shortens the time to IDLE_MS.
    if holder ~= me then soonest = math.min(soonest or IDLE_MS, redis.call('ZSCORE', k_active, holder) - now_ms) end
  end
  return soonest
end

local function awaited_path(i)
  for _, file in ipairs(redis.call('ZREVRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, session_of(i))
    if holder and holder ~= session_of(i) then return (string.match(file, '^%Z*%z(%Z*)')) end
  end
  return ''
end

-- Sessions that wait for each other's files.
-- Defines find_deadlock(i) -> {{session, file}, ...}, where each session has a file that the one before it waits for,
-- and the first one a file that the last one waits for. It is empty if i is in no such circle of at most CIRCLE_MAX
-- sessions. The first session began to wait last, so it was running when the circle closed. It has to hand over.
local CIRCLE_MAX = 20
local function find_deadlock(i)
  local seen, count, circle = {}, 0, {}
  local function leads_back(waiter)
    seen[waiter], count = true, count + 1
    for _, file in ipairs(redis.call('ZRANGE', k_awaited(waiter), 0, -1)) do
      local holder = holder_of(file, waiter) or waiter
      if holder ~= waiter and (holder == i or not seen[holder] and count < CIRCLE_MAX and leads_back(holder)) then
        table.insert(circle, 1, {holder, file})
        return true
      end
    end
  end
  leads_back(i)
  local first, newest_ms = 1, 0
  for at, link in ipairs(circle) do
    local since_ms = tonumber(redis.call('ZRANGE', k_awaited(link[1]), -1, -1, 'WITHSCORES')[2])
    if since_ms > newest_ms or since_ms == newest_ms and link[1] > circle[first][1] then
      first, newest_ms = at, since_ms
    end
  end
  for _ = 2, first do table.insert(circle, table.remove(circle, 1)) end
  return circle
end
