-- clock: the time of the store; tests can inject another time into a test store.
-- KEYS  meta
--
-- Needs the argument `given_ms`, which is empty in production. Defines now_ms.
local function read_clock_ms()
  local time = redis.call('TIME')
  if given_ms ~= '' and redis.call('HEXISTS', k_meta, 'test') == 1 then return tonumber(given_ms) end
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

local now_ms
do
  shared.now_ms = shared.now_ms or read_clock_ms()
  now_ms = shared.now_ms
end
