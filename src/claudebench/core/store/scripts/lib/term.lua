-- term: checks that a caller holds a role lease with the current term.
-- uses  refuse
-- KEYS  role
--
-- Returns true if `owner` holds the role in this term, or else false and an error. An expired lease stays valid until
-- another owner takes it.
local function holds_term(role, owner, term)
  local lease = redis.call('HMGET', k_role(role), 'owner', 'term')
  local current_owner = lease[1]
  local current_term = lease[2]
  if current_owner == owner and tonumber(current_term) == tonumber(term) then return true end
  return false, refuse(STALE, 'another process has taken over the role', 'current', tonumber(current_term or 0))
end
