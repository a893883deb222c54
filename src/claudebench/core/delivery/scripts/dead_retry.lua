-- dead_retry: retries one dead letter, or a batch of the oldest ones.
--
-- uses  presence sweep event dead_letters
-- KEYS  letters lettermeta retrying retries
-- ARGV  given_ms actor meta group id upto
-- Returns {position, retried, upto, remaining up to `upto`}; fails with NOT_FOUND if the id is not a dead letter, with
-- LIMIT if RETRYING_MAX retries are waiting. Without an id, it takes the oldest STEP up to the time `upto` ('' for
-- now).
local RETRYING_MAX = 10000
local ids, refusal = find_dead_letters(group, id)
if refusal then return refusal end
if redis.call('HLEN', k_retrying(group)) + #ids > RETRYING_MAX then
  return refuse(LIMIT, 'too many retries are waiting: try again later', 'reason', 'retries', 'limit', RETRYING_MAX)
end
for _, letter_id in ipairs(ids) do
  local letter = redis.call('HGET', k_letters(group), letter_id)
  local seq = redis.call('HINCRBY', k_lettermeta(group), 'seq', 1)
  local position = letter_id .. '!' .. seq
  local partition = string.match(letter, '^%d+')
  redis.call('HSET', k_retrying(group), position, letter)
  redis.call('ZADD', k_retries(group, partition), seq, position)
  remove_dead_letter(group, letter_id)
end
local event_position
if #ids > 0 then
  event_position = emit('event.dead_retried', group, dead_letters_payload(group, id, #ids))
end
return {event_position or last_position(), #ids, tonumber(upto), count_dead_letters(group)}
