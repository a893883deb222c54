-- list_pulls: returns a page of the active pull requests, oldest first, or of the ones for given tasks and series.
--
-- uses  task change_records pull_requests
-- KEYS  activepulls
-- ARGV  given_ms packed_ids repository packed_writer cursor
-- The packed arguments are MessagePack: a list or nil, and a member or nil. A cursor is the last record's score, or its
-- index in that list. Returns {next cursor or 0, {record, ...}}.
local PAGE_MAX = 100
local BYTES_MAX = 1048576
local given_ids = cmsgpack.unpack(packed_ids)
local writer = cmsgpack.unpack(packed_writer)

local function is_wanted(p)
  if repository ~= '' and p.repository ~= repository then return false end
  if not writer or writer == p.member then return true end
  local root = load_task(p.n)
  return root and member_in(root.sig) == writer
end

local ids = given_ids or redis.call('ZRANGEBYSCORE', k_activepulls, '(' .. cursor, '+inf')
local first = given_ids and cursor + 1 or 1
local rows = {}
local bytes = 0
for at = first, #ids do
  local p = find_pull_request(ids[at])
  if p and is_wanted(p) then
    rows[#rows + 1] = pack_pull_request(p)
    bytes = bytes + #rows[#rows]
    local is_full = #rows == PAGE_MAX or bytes >= BYTES_MAX
    if is_full and at < #ids then
      return {given_ids and at or tonumber(redis.call('ZSCORE', k_activepulls, p.series)), rows}
    end
  end
end
return {0, rows}
