-- persons: whose an instance or a call is. A member is a name, or '' for the owner of the server.
-- uses  refuse
--
-- Defines member_of(i), and person(member), the name that people type. With the argument `meta`, it also defines
-- calling_member(); is_for_caller(member), which is always true for operators; and
-- refuse_other(member, what) -> error, unless it is true.
local function member_of(i) return string.match(i, '^([^/]*)/') or '' end
local function person(member) return member == '' and 'owner' or member end
local function calling_member() return string.match(meta, '^{"member":"([^"]+)"') or '' end
local function is_for_caller(member)
  return (member or '') == calling_member() or string.find(meta, '"role":"operator"', 1, true) ~= nil
end

local function refuse_other(member, what)
  if is_for_caller(member) then return nil end
  local name = member ~= '' and member or 'the owner of the server'
  return refuse(UNAUTHORIZED, what .. ' belongs to ' .. name .. '; ask them or an operator to change it')
end
