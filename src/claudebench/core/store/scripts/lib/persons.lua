-- persons: the member to whom an instance or a call belongs. A member is a name, or '' for the server's owner.
-- uses  refuse

-- Returns the member in an instance id such as `alice/worker-1`, or ''.
local function member_of(i) return string.match(i, '^([^/]*)/') or '' end

-- Returns a member's name as users type it.
local function person(member) return member == '' and 'owner' or member end

-- Returns the member who makes this call. Needs the argument `meta`.
local function calling_member() return string.match(meta, '^{"member":"([^"]+)"') or '' end

-- Returns whether the caller is this member or an operator.
local function is_for_caller(member)
  return (member or '') == calling_member() or string.find(meta, '"role":"operator"', 1, true) ~= nil
end

-- Returns whether the caller is this member in person, and none of their agents or programs.
local function is_in_person(member)
  local is_person = string.find(meta, '"role":"operator"', 1, true) or string.find(meta, '"role":"member"', 1, true)
  return is_person ~= nil and member == calling_member()
end

-- Returns an error unless the caller may change `what`, which belongs to `member`.
local function refuse_other(member, what)
  if is_for_caller(member) then return nil end
  local name = member ~= '' and member or 'the owner of the server'
  return refuse(UNAUTHORIZED, what .. ' belongs to ' .. name .. '; ask them or an operator to change it')
end
