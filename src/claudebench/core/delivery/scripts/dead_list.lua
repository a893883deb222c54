-- dead_list: returns a page of the dead letters of a consumer group, oldest first.
--
-- uses  position
-- KEYS  letters letterage
-- ARGV  group at id limit
-- Returns {1 if more follow, id, time in ms, dead letter, ...}, after the dead letter `id` of the time `at`; an empty
-- `id` returns the first page. A page ends early when it holds BYTES_MAX.
local BYTES_MAX = 1000000
local from = id == '' and 0 or find_rank(k_letterage(group), at, id, true)
local ids = redis.call('ZRANGE', k_letterage(group), from, from + limit - 1, 'WITHSCORES')
local has_more = redis.call('ZCARD', k_letterage(group)) > from + limit
local page = {has_more and 1 or 0}
local bytes = 0
for index = 1, #ids, 2 do
  local letter_id = ids[index]
  local written_ms = ids[index + 1]
  local letter = redis.call('HGET', k_letters(group), letter_id)
  bytes = bytes + #letter
  if bytes > BYTES_MAX and #page > 1 then
    page[1] = 1 -- more follow
    break
  end
  page[#page + 1] = letter_id
  page[#page + 1] = written_ms
  page[#page + 1] = letter
end
return page
