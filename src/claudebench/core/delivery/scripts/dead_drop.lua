-- dead_drop: deletes one dead letter, or a batch of the oldest ones.
--
-- flags  allow-oom
-- uses  presence sweep event dead_letters
-- ARGV  given_ms actor meta group id upto
-- Returns {position, deleted, upto, remaining up to `upto`}; fails with NOT_FOUND if the id is not a dead letter.
-- Without an id the oldest STEP that died up to the time `upto` ('' for now).
local found, refusal = find_dead_letters(group, id)
if refusal then return refusal end
for _, each in ipairs(found) do remove_dead_letter(group, each) end
local at = #found > 0 and emit('event.dead_dropped', group, dead_letters_payload(group, id, #found)) or last_position()
return {at, #found, tonumber(upto), count_dead_letters(group)}
