-- series: the record of a series, who may write it, and the term that fences its rebuilds.
-- uses  clock persons refuse
-- KEYS  series seriesage serieschanges meta
local SERIES_MAX = 1000

-- Returns a series. An unknown one is empty, and belongs to the caller.
local function load_series(name)
  local packed = redis.call('HGET', k_series, name)
  if packed then return cmsgpack.unpack(packed) end
  return {name = name, member = calling_member(), term = 0, bases = {}, passed = ''}
end

local function is_shared(name) return string.find(name, '^shared/') ~= nil end

local function exceeds_series_max(s)
  return redis.call('HEXISTS', k_series, s.name) == 0 and redis.call('HLEN', k_series) >= SERIES_MAX
end

-- Returns the name of the least recently used series without open changes, or nil.
local function find_unused_series()
  for _, name in ipairs(redis.call('ZRANGE', k_seriesage, 0, SERIES_MAX - 1)) do
    if redis.call('EXISTS', k_serieschanges(name)) == 0 then return name end
  end
end

-- Returns an error unless the caller may write a series.
local function refuse_series(s)
  if exceeds_series_max(s) and not find_unused_series() then
    return refuse(LIMIT, 'too many branches have open changes; merge or drop some',
      'reason', 'series', 'limit', SERIES_MAX)
  end
  if not is_shared(s.name) then return refuse_other(s.member, 'the landing branch') end
end

-- Returns an error unless `term` is the latest rebuild's term. Below the floor, the store may have lost a later term.
local function refuse_term(s, term)
  local floor = tonumber(redis.call('HGET', k_meta, 'floor') or 0)
  if tonumber(term) == s.term and s.term >= floor then return nil end
  return refuse(STALE, 'another rebuild of the branch has begun; begin again', 'current', s.term)
end

-- Saves a series. Call refuse_series first.
local function store_series(s)
  if exceeds_series_max(s) then
    local unused = find_unused_series()
    redis.call('HDEL', k_series, unused)
    redis.call('ZREM', k_seriesage, unused)
  end
  redis.call('HSET', k_series, s.name, cmsgpack.pack(s))
  redis.call('ZADD', k_seriesage, now_ms, s.name)
end
