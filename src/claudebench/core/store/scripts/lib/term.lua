-- term: checks that a caller holds a role lease with the current term.
-- uses  refuse
-- KEYS  role
--
-- Defines holds_term(role, owner, term) -> true, or false and an error. An expired lease stays valid until another
-- owner takes it.
local function holds_term(role, owner, term)
  local kept = redis.call('HMGET', k_role(role), 'owner', 'term')
  if kept[1] == owner and tonumber(kept[2]) == tonumber(term) then return true end
  return false, refuse(STALE, 'another process has taken over the role', 'current', tonumber(kept[2] or 0))
end
