-- numbers: for names that are unique in all workspaces; see `change_with_number` in lookup.py.
-- uses  refuse
--
-- Records the workspace's greatest number in a hash field. Returns an error if the caller has sent no number, or one
-- that is taken.
local function use_number(key, field, number, is_taken)
  local last = tonumber(redis.call('HGET', key, field) or 0)
  if number == '' or is_taken then return refuse(CONFLICT, 'no free name was found; try again', 'above', last) end
  redis.call('HSET', key, field, math.max(last, tonumber(number)))
end
