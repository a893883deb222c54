-- get: returns a change by its own id or by its task's.
--
-- uses  change_records
-- KEYS  changedetails
-- ARGV  given_ms id with_diff
-- Returns {record, details, diff}.
local c = find_change(id)
if not c then return refuse_unknown(id) end
c.state = current_state(c)
local details = redis.call('HGET', k_changedetails(c.id), 'details')
local diff = with_diff == '1' and redis.call('HGET', k_changedetails(c.id), 'diff')
return {cmsgpack.pack(c), details, diff}
