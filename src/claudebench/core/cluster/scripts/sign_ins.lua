-- sign_ins: starts or ends a browser session.
--
-- flags  allow-oom
-- KEYS  signins
-- ARGV  step group session
-- Returns 1. `step` is 'start' or 'end'. `group` is `member/browser` or `member/phone`. If a group has more than
-- SESSIONS_MAX sessions, its oldest one ends.
local SESSIONS_MAX = 50
local kept = {}
if step == 'start' then kept[1] = session end
for other in string.gmatch(redis.call('HGET', k_signins, group) or '', '%S+') do
  if other ~= session and #kept < SESSIONS_MAX then kept[#kept + 1] = other end
end
if #kept == 0 then
  redis.call('HDEL', k_signins, group)
else
  redis.call('HSET', k_signins, group, table.concat(kept, ' '))
end
return 1
