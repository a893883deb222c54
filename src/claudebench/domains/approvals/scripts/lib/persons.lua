-- persons: whose questions and answers a caller can use.
--
-- Defines calling_member(meta), '' for the owner; and is_for_caller(meta, member), which is always true for operators.
local function calling_member(meta) return string.match(meta, '^{"member":"([^"]+)"') or '' end

local function is_for_caller(meta, member)
  return (member or '') == calling_member(meta) or string.find(meta, '"role":"operator"', 1, true) ~= nil
end
