-- next_number: returns the next number of a counter that all workspaces share. It is greater than `above`.
--
-- flags  allow-oom
-- KEYS  numbers
-- ARGV  counter above
-- Returns the number.
local number = math.max(tonumber(redis.call('HGET', k_numbers, counter) or 0), tonumber(above)) + 1
redis.call('HSET', k_numbers, counter, number)
return number
