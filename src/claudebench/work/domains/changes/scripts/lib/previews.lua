-- previews: each user's latest preview of a change.
-- uses  clock changes
-- KEYS  previews
--
-- A preview `p` has these fields:
--   id, series, digest   the change as the user has seen it
--   member, number       who has requested it, and a number that no other request has
--   is_wanted            false after the user has stopped it
--   executor, status     the executor that has taken it, and its last `PreviewStatus` as JSON; nil before that
--   until_ms             when it counts as ended. Each report moves this

local function preview_field(member, change_id) return member .. ' ' .. change_id end

local function load_preview(member, change_id)
  local packed = redis.call('HGET', k_previews, preview_field(member, change_id))
  return packed and cmsgpack.unpack(packed) or nil
end

local function store_preview(p) redis.call('HSET', k_previews, preview_field(p.member, p.id), cmsgpack.pack(p)) end

-- Returns all previews. request_preview.lua limits their number.
local function list_previews()
  local previews = {}
  for at, packed in ipairs(redis.call('HVALS', k_previews)) do previews[at] = cmsgpack.unpack(packed) end
  return previews
end

local function is_live(p) return p.until_ms > now_ms end

-- Returns whether the user still wants a preview. A change that is merged, rejected or dropped needs none.
local function is_wanted(p)
  local c = load_change(p.id)
  if not c or not p.is_wanted or c.is_unpushed then return false end
  return c.digest == p.digest and is_in_series(c) and accepts_revision(c, c.landed_revision)
end
