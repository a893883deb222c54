-- component_leave: ends the membership of a process. Switchovers no longer wait for it.
--
-- flags  allow-oom
-- KEYS  component members statuses
-- ARGV  component process
-- Returns 1 if the process was a member, else 0. The last member of a component that was never switched deletes its
-- state, so that a workspace that was only read leaves no keys.
redis.call('HDEL', k_statuses(component), process)
local was_member = redis.call('ZREM', k_members(component), process)
local is_switched = redis.call('HEXISTS', k_component(component), 'epoch') == 1
if not is_switched and redis.call('ZCARD', k_members(component)) == 0 then redis.call('DEL', k_component(component)) end
return was_member
