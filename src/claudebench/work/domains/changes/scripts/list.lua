-- list: returns a page of the open changes, oldest first, or of the changes with given ids.
--
-- uses  change_records status_facts executors
-- KEYS  changedetails openchanges serieschanges series
-- ARGV  given_ms series_name packed_ids with_details cursor member
-- `packed_ids` is a list or nil (MessagePack). A cursor is the last change's number, or its index in that list.
-- Returns {series, next cursor or 0, {{record, details}, ...}}.
local PAGE_MAX = 1000
local BYTES_MAX = 1048576
local given_ids = cmsgpack.unpack(packed_ids)
local index = series_name ~= '' and k_serieschanges(series_name) or k_openchanges
local ids = given_ids or redis.call('ZRANGEBYSCORE', index, '(' .. cursor, '+inf', 'LIMIT', 0, PAGE_MAX + 1)
local first = given_ids and cursor + 1 or 1
local series = redis.call('HGET', k_series, series_name)
if series then
  local s = cmsgpack.unpack(series)
  s.has_executor = find_executor(s, member) ~= nil
  series = cmsgpack.pack(s)
end
local rows = {}
local bytes = 0
for at = first, #ids do
  local c = find_change(ids[at])
  if c then
    correct_progress(c)
    local packed = cmsgpack.pack(c)
    local details = with_details == '1' and redis.call('HGET', k_changedetails(c.id), 'details')
    rows[#rows + 1] = {packed, details}
    bytes = bytes + #packed + #(details or '')
    local is_full = #rows == PAGE_MAX or bytes >= BYTES_MAX
    if is_full and at < #ids then return {series, given_ids and at or c.number, rows} end
  end
end
return {series, 0, rows}
