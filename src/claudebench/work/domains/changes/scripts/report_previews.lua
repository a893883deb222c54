-- report_previews: stores the status of an executor's previews, and gives it the requests that have no executor.
--
-- flags  allow-oom
-- uses  presence clock persons previews event
-- ARGV  given_ms actor meta series_name executor takes_more packed_reports
-- `packed_reports` maps "id number" to {status, has_ended} (MessagePack). Returns {position, {{id, number}, ...}}.
local LEASE_MS = 8000

local member = calling_member()
local reports = cmsgpack.unpack(packed_reports)
local wishes = {}
for _, p in ipairs(list_previews()) do
  local is_own = p.member == member and p.series == series_name
  local is_taken = is_own and takes_more == '1' and not p.executor and is_live(p) and is_wanted(p)
  local report = is_own and p.executor == executor and reports[string.format('%s %d', p.id, p.number)]
  if is_taken then
    p.executor = executor
    p.until_ms = now_ms + LEASE_MS
    store_preview(p)
  elseif report then
    p.status = report.status
    p.until_ms = report.has_ended and now_ms or now_ms + LEASE_MS
    store_preview(p)
  end
  if is_own and p.executor == executor and is_live(p) and is_wanted(p) then wishes[#wishes + 1] = {p.id, p.number} end
end
return {last_position(), wishes, is_repeatable = true}
