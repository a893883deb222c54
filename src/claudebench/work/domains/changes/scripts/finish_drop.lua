-- finish_drop: cancels the task of a pending drop, unless git shows that the user had merged the change.
--
-- flags  allow-oom
-- uses  presence sweep task changes dropped_tasks series event
-- ARGV  given_ms actor meta series_name term id is_merged
-- Returns {position}.
local s = load_series(series_name)
local refusal = refuse_series(s) or refuse_term(s, term)
if refusal then return refusal end

local others = {}
local c = nil
for _, pending in ipairs(s.pending_drops or {}) do
  if pending == id then c = load_change(id) else others[#others + 1] = pending end
end
s.pending_drops = others
store_series(s)
-- The user may have rejected the change or retried its task since.
local t = c and c.state == 'dropped' and c.n and load_task(c.n)
if t and t.status == 'completed' and is_merged == '0' and not c.is_unaccepted then drop_task(t) end
return {last_position(), is_repeatable = true}
