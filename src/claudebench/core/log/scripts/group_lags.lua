-- group_lags: returns how far each consumer group and the audit of a workspace are behind, without counting the events.
--
-- uses  clock position
-- KEYS  ev groups group gaps letters audit
-- ARGV  given_ms
-- Returns {group, age of the first event after its lowest position in ms or 0, dead letters, 1 if it has missed events,
-- ...}. The audit is called AUDIT, which is no valid name of a group.
local AUDIT = '@audit'
local reply = {}
local has_gap = {}

local function add_to_reply(group, position)
  local next_event = redis.call('XRANGE', k_ev, position == '' and '-' or '(' .. position, '+', 'COUNT', 1)[1]
  reply[#reply + 1] = group
  reply[#reply + 1] = next_event and math.max(0, now_ms - string.match(next_event[1], '^%d+')) or 0
  reply[#reply + 1] = redis.call('HLEN', k_letters(group))
  reply[#reply + 1] = has_gap[group] or 0
end
for _, field in ipairs(redis.call('HKEYS', k_gaps)) do has_gap[string.match(field, '^(.*):')] = 1 end
local groups = redis.call('HGETALL', k_groups)
for at = 1, #groups, 2 do
  local group = groups[at]
  local lowest
  for partition = 0, math.max(1, groups[at + 1]) - 1 do
    local position = redis.call('HGET', k_group(group, partition), 'pos')
    if position and (not lowest or is_before(position, lowest)) then lowest = position end
  end
  if lowest then add_to_reply(group, lowest) end
end
local audited = redis.call('HGET', k_audit, 'id')
if audited then add_to_reply(AUDIT, audited) end
return reply
