-- count: adds requests to the usage of their day and task. A request that is known adds only what has grown.
-- `requests` (MessagePack) has {id, UTC day, scopes, group, short group, counts} for each; see store.py. One without
-- an id only adds its group. `limits` has {field, value} for each limit of a subscription.
--
-- KEYS  usage usageseen usagelimits
-- ARGV  member requests limits kept_days seen_days
-- Returns the number of requests that were new or have grown.
local SEEN_MAX, GROUPS_MAX, LIMITS_MAX, DAY_S = 200000, 10000, 1000, 86400
local INPUT, OUTPUT, MICRODOLLARS = 2, 5, 6

local function add(key, field, counts)
  local stored = redis.call('HGET', key, field)
  local sums = stored and cmsgpack.unpack(stored) or {}
  for at, count in ipairs(counts) do sums[at] = (sums[at] or 0) + count end
  redis.call('HSET', key, field, cmsgpack.pack(sums))
end

-- Returns what a request adds, or nil. The lines of one request can have times on both sides of midnight.
local function find_growth(id, day, counts)
  for _, near in ipairs({day, day - 1, day + 1}) do
    local stored = redis.call('HGET', k_usageseen(member, near), id)
    if stored then
      local seen, growth, tokens = cmsgpack.unpack(stored), {0, 0, 0, 0, 0, 0, 0}, 0
      for at = INPUT, MICRODOLLARS do
        growth[at], seen[at] = math.max(counts[at] - seen[at], 0), math.max(counts[at], seen[at])
        if at <= OUTPUT then tokens = tokens + growth[at] end
      end
      if tokens == 0 then return nil end -- a changed price does not change the past
      redis.call('HSET', k_usageseen(member, near), id, cmsgpack.pack(seen))
      return growth
    end
  end
  if redis.call('HLEN', k_usageseen(member, day)) >= SEEN_MAX then return nil end
  redis.call('HSET', k_usageseen(member, day), id, cmsgpack.pack(counts))
  redis.call('EXPIRE', k_usageseen(member, day), (seen_days + 3) * DAY_S)
  return counts
end

local counted = 0
for _, request in ipairs(cmsgpack.unpack(requests)) do
  local id, day, scopes, group, short_group, counts = unpack(request)
  if id ~= '' then counts = find_growth(id, day, counts) end
  for _, scope in ipairs(counts and scopes or {}) do
    local key = k_usage(scope)
    local has_room = redis.call('HLEN', key) < GROUPS_MAX or redis.call('HEXISTS', key, group) == 1
    for _, field in ipairs({has_room and group or short_group, '*', '=' .. member}) do add(key, field, counts) end
    redis.call('EXPIRE', key, kept_days * DAY_S)
  end
  if counts and id ~= '' then counted = counted + 1 end
end
for _, limit in ipairs(cmsgpack.unpack(limits)) do
  if redis.call('HLEN', k_usagelimits) >= LIMITS_MAX then redis.call('DEL', k_usagelimits) end
  redis.call('HSET', k_usagelimits, limit[1], limit[2])
  redis.call('EXPIRE', k_usagelimits, kept_days * DAY_S)
end
return counted
