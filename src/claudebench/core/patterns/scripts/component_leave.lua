-- component_leave: removes a participant. Switchovers no longer wait for it.
--
-- flags  allow-oom
-- KEYS  component participants statuses
-- ARGV  component process
-- Returns 1 if the process was a participant, else 0. The last participant of a component that was never switched
-- deletes its state, so that a workspace that was only read leaves no keys.
redis.call('HDEL', k_statuses(component), process)
local was_participant = redis.call('ZREM', k_participants(component), process)
local is_switched = redis.call('HEXISTS', k_component(component), 'epoch') == 1
if not is_switched and redis.call('ZCARD', k_participants(component)) == 0 then
  redis.call('DEL', k_component(component))
end
return was_participant
