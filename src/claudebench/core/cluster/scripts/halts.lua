-- halts: returns the halts of agents, after adding one or ending some.
--
-- flags  allow-oom
-- uses  clock refuse
-- KEYS  halts haltends haltevents
-- ARGV  given_ms step workspace reason event known
-- Returns {now_ms, {event, ...}, workspace, `since_ms reason`, ...}. `step` is 'read', 'halt', 'resume' or 'written'.
-- The event of a change is stored with it, until servers have written it to the logs. The workspace '*' stands for all
-- of them: its halt applies everywhere, and to resume it ends every halt. A repeated halt keeps its time and replaces
-- the reason. `known` are the halts that the server has read before (MessagePack). Those that the store has lost are
-- written again, unless the operator has ended them since.
local HALTS_MAX, EVENTS_MAX = 1000, 1000
local function ended_ms(name)
  local ends = redis.call('HMGET', k_haltends, name, '*')
  return math.max(tonumber(ends[1] or 0), tonumber(ends[2] or 0))
end

for name, halt in pairs(cmsgpack.unpack(known)) do
  if tonumber(string.match(halt, '^%d+')) > ended_ms(name) then redis.call('HSETNX', k_halts, name, halt) end
end
local latest_ms = math.max(now_ms, ended_ms(workspace)) -- an end is after all halts, even if the clock was set back
for _, halt in ipairs(step == 'resume' and redis.call('HVALS', k_halts) or {}) do
  latest_ms = math.max(latest_ms, tonumber(string.match(halt, '^%d+')))
end
if step == 'halt' then
  local former = redis.call('HGET', k_halts, workspace)
  if not former and redis.call('HLEN', k_halts) >= HALTS_MAX then
    return refuse(LIMIT, 'too many workspaces are halted one by one; halt all of them instead',
      'reason', 'halts', 'limit', HALTS_MAX)
  end
  local new_ms = math.max(now_ms, ended_ms(workspace) + 1)
  local since_ms = former and string.match(former, '^%d+') or string.format('%d', new_ms)
  redis.call('HSET', k_halts, workspace, since_ms .. ' ' .. reason)
elseif step == 'resume' and workspace == '*' then
  redis.call('DEL', k_halts)
elseif step == 'resume' then
  redis.call('HDEL', k_halts, workspace)
end
if step == 'resume' then redis.call('HSET', k_haltends, workspace, latest_ms) end
if step == 'written' then
  redis.call('LREM', k_haltevents, 1, event)
elseif step ~= 'read' then
  redis.call('RPUSH', k_haltevents, event)
  redis.call('LTRIM', k_haltevents, -EVENTS_MAX, -1) -- rather than to refuse a halt
end
return {now_ms, redis.call('LRANGE', k_haltevents, 0, -1), unpack(redis.call('HGETALL', k_halts))}
