-- count: adds model requests to the usage of their day and task. A request seen before adds only its increase.
-- `requests` (MessagePack) lists {id, UTC day, scopes, group, short group, counts}; see store.py. An entry without an
-- id only creates its group's row. `limits` lists {field, value} for each subscription limit.
--
-- KEYS  usage usageseen usagelimits
-- ARGV  member requests limits kept_days seen_days
-- Returns the number of requests that were new or have grown.
local SEEN_MAX = 200000 -- request ids per member and day
local GROUPS_MAX = 10000 -- rows per scope; further groups are merged into their short group
local LIMITS_MAX = 1000
local DAY_S = 86400
-- Positions in `counts`; see UsageCounts in store.py. INPUT to OUTPUT are the four kinds of tokens.
local INPUT = 2
local OUTPUT = 5
local MICRODOLLARS = 6

local function add_counts(key, field, counts)
  local stored = redis.call('HGET', key, field)
  local sums = stored and cmsgpack.unpack(stored) or {}
  for index, count in ipairs(counts) do sums[index] = (sums[index] or 0) + count end
  redis.call('HSET', key, field, cmsgpack.pack(sums))
end

-- Marks a request as seen, and returns the counts that it adds, or nil if it adds nothing.
local function record_request(id, day, counts)
  -- The transcript lines of one request can have times on both sides of midnight.
  for _, nearby_day in ipairs({day, day - 1, day + 1}) do
    local stored = redis.call('HGET', k_usageseen(member, nearby_day), id)
    if stored then
      local seen = cmsgpack.unpack(stored)
      local growth = {0, 0, 0, 0, 0, 0, 0}
      local new_tokens = 0
      for index = INPUT, MICRODOLLARS do
        growth[index] = math.max(counts[index] - seen[index], 0)
        seen[index] = math.max(counts[index], seen[index])
        if index <= OUTPUT then new_tokens = new_tokens + growth[index] end
      end
      if new_tokens == 0 then return nil end -- a price change alone must not alter past usage
      redis.call('HSET', k_usageseen(member, nearby_day), id, cmsgpack.pack(seen))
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
  if id ~= '' then counts = record_request(id, day, counts) end
  if counts then
    for _, scope in ipairs(scopes) do
      local key = k_usage(scope)
      local has_room = redis.call('HLEN', key) < GROUPS_MAX or redis.call('HEXISTS', key, group) == 1
      add_counts(key, has_room and group or short_group, counts)
      add_counts(key, '*', counts) -- the scope's total
      add_counts(key, '=' .. member, counts) -- the member's total
      redis.call('EXPIRE', key, kept_days * DAY_S)
    end
    if id ~= '' then counted = counted + 1 end
  end
end
for _, limit in ipairs(cmsgpack.unpack(limits)) do
  if redis.call('HLEN', k_usagelimits) >= LIMITS_MAX then redis.call('DEL', k_usagelimits) end
  local field, value = unpack(limit)
  redis.call('HSET', k_usagelimits, field, value)
  redis.call('EXPIRE', k_usagelimits, kept_days * DAY_S)
end
return counted
