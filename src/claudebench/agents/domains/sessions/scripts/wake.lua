-- wake: wakes the idle session `actor` once, if a file that it was denied is free, or a task that it wants.
-- It writes nothing otherwise. A task that was offered to a session wakes no other one for OFFERED_MS.
--
-- flags  allow-oom
-- uses  session path_leases clock event
-- KEYS  session task
-- ARGV  given_ms actor meta prompt is_halted
-- Returns {position, state, reason}. The states are the same as in `hook.idle`, and the reason is a JSON string.
local OFFERED_MS = 300000
local limits = capabilities(actor)
local file_in_ms = free_in_ms(actor)
local takes_task = limits and wants_task(actor)
if not limits or limits.offline or not (file_in_ms or takes_task) then return {'', 'over', '""'} end
local ended, state = unpack(redis.call('HMGET', k_session(actor), 'idleAfter', 'state'))
if ended ~= prompt then return {'', 'unknown', '""'} end
local waiting = {'', 'waiting', '""'}
if is_halted == '1' or state == 'working' then return waiting end -- a hook of the user can continue a turn

local reason = file_in_ms == 0 and describe_free(actor)
if not reason then
  if not takes_task then return waiting end
  local t, was_tried = pick_untried(actor, limits)
  if not t or was_tried then return waiting end
  if math.abs(now_ms - (redis.call('HGET', k_task(t.n), 'offered') or 0)) < OFFERED_MS then return waiting end
  offer_task(actor, t)
  reason = '"The user wants you to work through the shared list. t-' .. t.n .. ' is free. Call next_task to take it."'
end
redis.call('HDEL', k_session(actor), 'idleAfter')
return {emit('session.woken', actor, '{"reason":' .. reason .. '}'), 'woken', reason}
