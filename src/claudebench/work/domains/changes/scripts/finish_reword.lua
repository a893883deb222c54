-- finish_reword: ends the caller's request for a commit message. A repeated call changes nothing.
--
-- flags  allow-oom
-- uses  presence sweep persons changes change_records event
-- ARGV  given_ms actor meta id message problem
-- `problem` is '' if the commits have the message now. Returns {position}.
local c = load_change(id)
local wanted = c and c.new_message
local is_waiting = wanted and wanted.text == message and not wanted.problem
if not is_waiting or wanted.by ~= person(calling_member()) then return {last_position(), is_repeatable = true} end

if problem == '' then c.new_message = nil else wanted.problem = problem end
save_change(c)
return {emit_change(c, problem == '' and 'reworded' or 'reword_failed', c.landed_revision), is_repeatable = true}
