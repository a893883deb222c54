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
local page, bytes = {redis.call('ZCARD', k_letterage(group)) > from + limit and 1 or 0}, 0
for at_ = 1, #ids, 2 do
  local letter = redis.call('HGET', k_letters(group), ids[at_])
  bytes = bytes + #letter
  if bytes > BYTES_MAX and #page > 1 then
    page[1] = 1
    break
  end
  page[#page + 1], page[#page + 2], page[#page + 3] = ids[at_], ids[at_ + 1], letter
end
return page
