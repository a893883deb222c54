-- record_pull: records what the forge shows of a pull request. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep pull_requests pull_rounds pull_endings refuse event change_records
-- ARGV  given_ms actor meta series_name version packed_seen merged_into merged_revisions is_retargeted
-- `packed_seen` and `merged_revisions` are maps (MessagePack): the fields to set, and change id -> revision.
-- Returns {position, record}.
local IS_FINAL = {merged = true, closed = true}

local p = find_pull_request(series_name)
if not p then return refuse(NOT_FOUND, 'no pull request is recorded for this branch') end
local refusal = refuse_pull_writer(p)
if refusal then return refusal end
local seen = cmsgpack.unpack(packed_seen)
local is_known = true
for name, value in pairs(seen) do is_known = is_known and p[name] == value end
if is_known then return {last_position(), pack_pull_request(p), is_repeatable = true} end
if tonumber(version) ~= p.version or IS_FINAL[p.state] then
  return refuse(STALE, 'the record of the pull request has changed; read it again', 'current', p.version)
end
if p.state == 'open' and (seen.state == 'unopened' or seen.number ~= p.number) then
  return refuse(CONFLICT, 'the branch already has the pull request ' .. p.url)
end

local verb = seen.state == 'open' and 'opened' or seen.state
if seen.state == p.state then verb = 'updated' end
for name, value in pairs(seen) do p[name] = value end
p.version = p.version + 1
if IS_FINAL[p.state] then store_ended_pull(p) else store_pull_request(p) end
if p.state == 'merged' then
  if is_retargeted == '1' and not p.is_dropped then ask_about_other_target(p) end
  local record_merge = p.is_dropped and report_dropped_merge or merge_pull_request
  record_merge(p, cmsgpack.unpack(merged_revisions), merged_into)
elseif p.state == 'closed' and not p.is_dropped then
  drop_pull_work(p, 'its pull request was closed')
end
return {emit_pull_request(p, verb), pack_pull_request(p), is_repeatable = true}
