-- limit_lease: takes calls of a quota for one server.
--
-- flags  allow-oom
-- uses  limit
-- KEYS  limitowner
-- ARGV  given_ms name interval_ms burst wanted next_calls
-- Returns {calls, wait_ms}. If there are calls, up to `wanted` of them are taken, and wait_ms is 0. Else `next_calls`
-- future calls are taken, which can be made after wait_ms, so that servers take turns with a used-up quota. If
-- `next_calls` is 0, or the wait would be longer than an empty bucket needs to fill, nothing is taken, and wait_ms is
-- the time until the next call.
redis.call('DEL', k_limitowner) -- its copy of the buckets becomes outdated
local span_ms = burst * interval_ms -- the time that an empty bucket needs to fill
local turn_ms = next_calls * interval_ms
local full_ms = full_at(name, next_calls == '0' and span_ms or 2 * span_ms)
local wait_ms = full_ms - now_ms - span_ms -- negative if there are calls
local calls = math.min(wanted, math.floor((0.001 - wait_ms) / interval_ms))
if calls > 0 then
  save_bucket(name, full_ms + calls * interval_ms)
  return {calls, 0}
end
if next_calls == '0' or wait_ms + turn_ms > span_ms then return {0, math.ceil(wait_ms + interval_ms)} end
save_bucket(name, full_ms + turn_ms)
return {tonumber(next_calls), math.ceil(wait_ms + turn_ms)}
