-- limit: rate limits as token buckets, each stored as the time in ms at which it is full again (GCRA).
-- uses  clock
-- KEYS  limits limitowner
--
-- Defines full_at(name, longest_ms), the time at which a bucket is full; save_bucket(name, full_ms); and
-- take_one_of_each(quotas) -> nil, or wait_ms and the name of a used-up quota, in which case no call was taken. A quota
-- is {name, interval_ms, burst}.
--
-- full_at returns at most longest_ms from now, because the clock may have been set back. Each new bucket deletes up to
-- two full ones. Above LIMITS_MAX, the fullest one is deleted. All are deleted BUCKET_KEPT_MS after the last one is
-- full. take_one_of_each removes the owner of the limits (limit_owner), whose copy of the buckets is then outdated.
local LIMITS_MAX = 100000
local BUCKET_KEPT_MS = 60000
local function full_at(name, longest_ms)
  local full_ms = tonumber(redis.call('ZSCORE', k_limits, name) or 0)
  if full_ms > now_ms + longest_ms then
    full_ms = now_ms + longest_ms
    redis.call('ZADD', k_limits, full_ms, name)
  end
  return math.max(full_ms, now_ms)
end

local function save_bucket(name, full_ms)
  local is_new_bucket = redis.call('ZADD', k_limits, full_ms, name) == 1
  if is_new_bucket then
    for _ = 1, 2 do
      local fullest = redis.call('ZRANGE', k_limits, 0, 0, 'WITHSCORES')
      local is_in_use = tonumber(fullest[2] or full_ms) > now_ms
      if is_in_use and redis.call('ZCARD', k_limits) <= LIMITS_MAX then break end
      redis.call('ZREM', k_limits, fullest[1] or name)
    end
  end
  local last_full_ms = redis.call('ZRANGE', k_limits, -1, -1, 'WITHSCORES')[2] or 0
  redis.call('PEXPIRE', k_limits, math.ceil(math.max(0, last_full_ms - now_ms)) + BUCKET_KEPT_MS)
end

local function take_one_of_each(quotas)
  local full_ms = {}
  for i, quota in ipairs(quotas) do
    local name, interval_ms, burst = unpack(quota)
    full_ms[i] = full_at(name, burst * interval_ms) + interval_ms
    local wait_ms = full_ms[i] - now_ms - burst * interval_ms
    if wait_ms > 0.001 then return wait_ms, name end
  end
  for i, quota in ipairs(quotas) do save_bucket(quota[1], full_ms[i]) end
  -- This comes last: after a first DEL, a full store would accept all writes.
  if #quotas > 0 then redis.call('DEL', k_limitowner) end
end
