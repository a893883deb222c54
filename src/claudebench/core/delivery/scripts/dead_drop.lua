-- dead_drop: deletes one dead letter, or a batch of the oldest ones.
--
-- flags  allow-oom
-- uses  presence sweep event dead_letters
-- ARGV  given_ms actor meta group id upto
-- Returns {position, deleted, upto, remaining up to `upto`}; fails with NOT_FOUND if the id is not a dead letter.
-- Without an id, it deletes the oldest STEP dead letters that were written up to the time `upto` ('' for now).
local ids, refusal = find_dead_letters(group, id)
if refusal then return refusal end
for _, letter_id in ipairs(ids) do remove_dead_letter(group, letter_id) end
local event_position
if #ids > 0 then
  event_position = emit('event.dead_dropped', group, dead_letters_payload(group, id, #ids))
end
return {event_position or last_position(), #ids, tonumber(upto), count_dead_letters(group)}
