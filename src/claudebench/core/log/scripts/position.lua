-- position: returns the newest position and the number of events ever written.
--
-- KEYS  ev
-- ARGV
-- Returns {last position or '', events ever written}.
if redis.call('EXISTS', k_ev) == 0 then return {'', 0} end
local info = redis.call('XINFO', 'STREAM', k_ev)
local stream = {}
for at = 1, #info, 2 do stream[info[at]] = info[at + 1] end
return {stream['last-generated-id'], stream['entries-added'] or stream['length']}
