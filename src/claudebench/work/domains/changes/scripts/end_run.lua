-- end_run: stores the notice about the end of a worker's run, unless an earlier notice covers its work.
--
-- uses  presence clock persons event
-- KEYS  runnotices
-- ARGV  given_ms actor meta idle_ms text payload
-- Returns {position, 1 if the notice is new}. Of workers that end together, only the first is reported.
local member = calling_member()
local packed = redis.call('HGET', k_runnotices, person(member))
if packed and cmsgpack.unpack(packed).at_ms >= now_ms - idle_ms then return {last_position(), 0} end
redis.call('HSET', k_runnotices, person(member), cmsgpack.pack({member = member, at_ms = now_ms, text = text}))
return {emit('change.run_ended', person(member), payload), 1}
