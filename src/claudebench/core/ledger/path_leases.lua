-- path_leases: the files that sessions have leased, and those that they wait for.
-- uses  event agent_sessions
-- KEYS  active leases leasepaths leased awaited

-- The files that sessions have leased.
-- A file is a text: its repository, path and checkout, separated by null characters. A lease is the text of a file,
-- another null character and the session. Defines split_file(file) -> repository, path, checkout; split_lease(lease) ->
-- file, session; add_path(i, file); release_paths(i, files, reason); release_all_paths(i, reason); and emit_paths(type,
-- i, files, payload), which writes events: each has files of one checkout, at most PATHS_MAX. The last three return the
-- position of the last event, or nil.
local PATHS_MAX = 100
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
  local leases, paths = {}, {}
  for at, file in ipairs(files) do
    leases[at] = file .. '\0' .. i
    paths[at] = absolute(file) .. '\0' .. leases[at]
  end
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
  for _, file in ipairs(files) do redis.call('ZADD', k_awaited(i), now_ms, file) end
  redis.call('ZREMRANGEBYRANK', k_awaited(i), 0, -AWAITED_MAX - 1)
  redis.call('PEXPIRE', k_awaited(i), AWAITED_MS)
end

local function holder_of(file, me)
  for _, lease in ipairs(redis.call('ZRANGEBYLEX', k_leases, '[' .. file .. '\0', '(' .. file .. '\1')) do
    local name = string.match(lease, '%Z*$')
    if name == me or is_active(name) then return name end
  end
end

local function describe_free(i)
  local me, paths = session_of(i), {}
  for _, file in ipairs(redis.call('ZRANGE', k_awaited(i), 0, -1)) do
    local holder = holder_of(file, me)
    if not holder then paths[#paths + 1] = string.match(file, '^%Z*%z(%Z*)') end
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
