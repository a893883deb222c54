-- cursor_report: records the position of a consumer that stores it elsewhere, such as in its database.
--
-- flags  allow-oom
-- uses  refuse
-- KEYS  groups group
-- ARGV  group holder term position
-- Returns 1; fails with STALE if another consumer has reported under a higher term.

-- Records the position of a consumer that stores it elsewhere, so that unread events are not trimmed.
-- Returns an error or nil. The first call registers the group with 0 partitions, and the position is stored under
-- partition 0. `term` is the term of the consumer's role lease.
local function report_position(group, holder, term, position)
  local current = tonumber(redis.call('HGET', k_group(group, 0), 'fence') or 0)
  if current > tonumber(term) then
    return refuse(STALE, 'another consumer has taken over this group', 'current', current)
  end
  redis.call('HSETNX', k_groups, group, 0)
  redis.call('HSET', k_group(group, 0), 'pos', position, 'holder', holder, 'fence', term)
end

return report_position(group, holder, term, position) or 1
