-- set_aging: changes how fast the priority of waiting tasks rises, and orders the queues again, in steps.
--
-- flags  allow-oom
-- uses  queue
-- KEYS  meta ls held reserved
-- ARGV  given_ms points
-- `points` are per minute. Returns 1 if another call must continue. `reorder` is the next task number, so that a server
-- that is stopped in between can continue at its next start. Each call handles the numbers up to `last`.
local STEP = 500
if redis.call('HGET', k_meta, 'aging') ~= points then redis.call('HSET', k_meta, 'aging', points, 'reorder', 1) end
local first = redis.call('HGET', k_meta, 'reorder')
if not first then return 0 end
local numbers = {}
local last = math.huge
for _, status in ipairs({'pending', 'in_progress'}) do
  local chunk = redis.call('ZRANGEBYSCORE', k_ls(status, 'created'), first, '+inf', 'LIMIT', 0, STEP)
  if #chunk == STEP then last = math.min(last, tonumber(chunk[STEP])) end
  for _, n in ipairs(chunk) do numbers[#numbers + 1] = tonumber(n) end
end
for _, n in ipairs(numbers) do
  local t = n <= last and load_task(n)
  if t and t.owner ~= '' then
    redis.call('ZADD', k_held(t.owner), 'XX', rank(t), n)
    redis.call('ZADD', k_reserved(t.owner), 'XX', rank(t), n)
  elseif t then
    remove_ready(t)
    add_ready(t)
  end
end
if last == math.huge then redis.call('HDEL', k_meta, 'reorder') else redis.call('HSET', k_meta, 'reorder', last + 1) end
return last == math.huge and 0 or 1
