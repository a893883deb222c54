-- begin_rebuild: gives a series a new term, which fences off all earlier rebuilds.
--
-- flags  allow-oom
-- uses  presence series event
-- KEYS  meta changemeta
-- ARGV  given_ms actor meta series_name
-- Returns {position, series}.
local s = load_series(series_name)
local refusal = refuse_series(s)
if refusal then return refusal end

-- All series share the counter, so one that was deleted repeats no term. The floors are above any term that was lost.
local last_term = redis.call('HGET', k_changemeta, 'term') or 0
local floor, role_floor = unpack(redis.call('HMGET', k_meta, 'floor', 'roleFloor'))
s.term = math.max(last_term + 1, tonumber(floor or 0), tonumber(role_floor or 0))
redis.call('HSET', k_changemeta, 'term', s.term)
store_series(s)
return {last_position(), cmsgpack.pack(s), is_repeatable = true}
