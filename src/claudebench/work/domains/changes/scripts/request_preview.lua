-- request_preview: records that the user wants a preview of a change, or its end. A repeated call changes nothing.
--
-- uses  presence sweep persons changes change_records decisions previews refuse event
-- KEYS  previews changemeta
-- ARGV  given_ms actor meta id digest wanted
-- `wanted` is 1 or 0. Returns {position}.
local PREVIEWS_MAX = 32
local LIVE_PER_USER_MAX = 4
local WAITS_FOR_EXECUTOR_MS = 600000

-- Makes room for one more preview, or returns an error.
local function make_room(member)
  local previews = list_previews()
  local own_names = {}
  local oldest = nil
  for _, p in ipairs(previews) do
    if is_live(p) and p.member == member and is_wanted(p) then
      own_names[#own_names + 1] = name_change(load_change(p.id))
    end
    if not oldest or p.until_ms < oldest.until_ms then oldest = p end
  end
  local is_full = #previews >= PREVIEWS_MAX
  if #own_names >= LIVE_PER_USER_MAX then
    return refuse(LIMIT, 'you already have previews of ' .. table.concat(own_names, ', ') .. '; stop one first',
      'reason', 'previews', 'limit', LIVE_PER_USER_MAX)
  end
  if is_full and is_live(oldest) then
    return refuse(LIMIT, 'too many previews are running; try again later', 'reason', 'previews', 'limit', PREVIEWS_MAX)
  end
  if is_full then redis.call('HDEL', k_previews, preview_field(oldest.member, oldest.id)) end
end

local c = find_change(id)
if not c then return refuse_unknown(id) end
local member = calling_member()
local earlier = load_preview(member, c.id)
local is_requested = earlier ~= nil and is_live(earlier) and is_wanted(earlier)
if is_requested == (wanted == '1') then return {last_position()} end

if is_requested then
  earlier.is_wanted = false
  if not earlier.executor then earlier.until_ms = now_ms end
  store_preview(earlier)
  return {emit_change(c, 'preview_cancelled', c.landed_revision)}
end

local refusal = refuse_requester(c, 'try') or refuse_pull_change(c) or refuse_unmergeable(c, digest)
refusal = refusal or make_room(member)
if refusal then return refusal end
store_preview({id = c.id, series = c.series, digest = digest, member = member, is_wanted = true,
  number = redis.call('HINCRBY', k_changemeta, 'previews', 1), until_ms = now_ms + WAITS_FOR_EXECUTOR_MS})
return {emit_change(c, 'preview_requested', c.landed_revision)}
