-- halts: returns the halts of agents, after adding one or ending some.
--
-- flags  allow-oom
-- uses  clock refuse
-- KEYS  halts haltends haltevents budgets
-- ARGV  given_ms step scope reason event known
-- Returns {now_ms, {event}, {budget, amount}, scope, since_ms .. reason}. `step`: 'read', 'halt', 'resume', 'written'.
-- The event of a change is stored with it, until servers have written it to the logs. A scope is `workspace`, or
-- `member/workspace` for a member's own agents. The workspace '*' stands for all of them: to resume it ends every halt
-- of that member, or of operators. `reason` is `:user text` or ` text`; a repeated halt keeps its time and replaces
-- it. `known` are the halts that the server has read before (MessagePack). Those that the store has lost are
-- written again, unless a user has ended them since.
local HALTS_MAX = 1000
local MEMBER_MAX = 20 -- halts of one member
local EVENTS_MAX = 1000

-- Returns `member/`, or '' for an operator's halt.
local function prefix_of(name) return string.match(name, '^.*/') or '' end

-- Returns when the scope was last resumed, by itself or with all workspaces; 0 if it never was.
local function ended_ms(name)
  local ends = redis.call('HMGET', k_haltends, name, prefix_of(name) .. '*')
  return math.max(tonumber(ends[1] or 0), tonumber(ends[2] or 0))
end

for name, halt in pairs(cmsgpack.unpack(known)) do
  if tonumber(string.match(halt, '^%d+')) > ended_ms(name) then redis.call('HSETNX', k_halts, name, halt) end
end
local latest_ms = math.max(now_ms, ended_ms(scope)) -- an end is after all halts, even if the clock was set back
if step == 'resume' then
  for _, halt in ipairs(redis.call('HVALS', k_halts)) do
    latest_ms = math.max(latest_ms, tonumber(string.match(halt, '^%d+')))
  end
end
local prefix = prefix_of(scope)
local member_scopes = {} -- the halts of the same member, or of operators
if scope ~= '' then
  for _, name in ipairs(redis.call('HKEYS', k_halts)) do
    if prefix_of(name) == prefix then member_scopes[#member_scopes + 1] = name end
  end
end
if step == 'halt' then
  local existing = redis.call('HGET', k_halts, scope)
  local limit = prefix == '' and HALTS_MAX or MEMBER_MAX
  local is_full = #member_scopes >= limit or (prefix ~= '' and redis.call('HLEN', k_halts) >= HALTS_MAX)
  if is_full and not existing and scope ~= prefix .. '*' then
    return refuse(LIMIT, 'too many workspaces are halted one by one; halt all of them instead',
      'reason', 'halts', 'limit', limit)
  end
  local new_ms = math.max(now_ms, ended_ms(scope) + 1)
  local since_ms = existing and string.match(existing, '^%d+') or string.format('%d', new_ms)
  redis.call('HSET', k_halts, scope, since_ms .. reason)
elseif step == 'resume' and scope == prefix .. '*' then
  for _, name in ipairs(member_scopes) do redis.call('HDEL', k_halts, name) end
elseif step == 'resume' then
  redis.call('HDEL', k_halts, scope)
end
if step == 'resume' then redis.call('HSET', k_haltends, scope, latest_ms) end
if step == 'written' then
  redis.call('LREM', k_haltevents, 1, event)
elseif step ~= 'read' then
  redis.call('RPUSH', k_haltevents, event)
  redis.call('LTRIM', k_haltevents, -EVENTS_MAX, -1) -- losing an old event is better than refusing a halt
end
local budgets = redis.call('HGETALL', k_budgets)
return {now_ms, redis.call('LRANGE', k_haltevents, 0, -1), budgets, unpack(redis.call('HGETALL', k_halts))}
