-- get_preview: returns a user's latest preview of a change.
--
-- uses  change_records previews refuse
-- ARGV  given_ms id member
-- Returns a `StoredPreview` (previews.py) as MessagePack.
local c = find_change(id)
local p = c and load_preview(member, c.id)
if not p then return refuse(NOT_FOUND, 'you have no preview of ' .. id) end
return cmsgpack.pack({is_wanted = is_wanted(p), is_live = is_live(p), status = p.status})
