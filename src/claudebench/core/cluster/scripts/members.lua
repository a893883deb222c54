-- members: returns the members, after adding, replacing or removing one.
--
-- flags  allow-oom
-- uses  refuse advice_extension
-- KEYS  people haltevents signins salt
-- ARGV  step name member last_read event
-- Returns {{member (JSON), ...}, {ids of browser sessions, ...}, salt}. `step` is 'read', 'add', 'replace' or 'remove'.
-- 'replace' fails unless the stored member equals `last_read`. The event is stored with the events of halts, until
-- servers have written it to the logs.
local MEMBERS_MAX = 1000
if step ~= 'read' then
  local stored = redis.call('HGET', k_people, name)
  if step == 'add' and stored then
    return refuse(CONFLICT, name .. ' is a member already' .. advise_on_existing_member(name))
  elseif step == 'add' and redis.call('HLEN', k_people) >= MEMBERS_MAX then
    return refuse(LIMIT, 'there are too many members; remove some first', 'reason', 'members', 'limit', MEMBERS_MAX)
  elseif step ~= 'add' and not stored then
    return refuse(NOT_FOUND, 'there is no member ' .. name)
  elseif step == 'replace' and stored ~= last_read then
    return refuse(CONFLICT, 'the member was changed at the same time; try again')
  end
  if step == 'remove' then redis.call('HDEL', k_people, name) else redis.call('HSET', k_people, name, member) end
  redis.call('HDEL', k_signins, name .. '/browser', name .. '/phone')
  redis.call('RPUSH', k_haltevents, event)
end
return {redis.call('HVALS', k_people), redis.call('HVALS', k_signins), redis.call('GET', k_salt) or ''}
