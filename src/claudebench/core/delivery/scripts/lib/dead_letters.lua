-- dead_letters: finds and removes dead letters of a consumer group: one by its id, or the oldest ones in steps.
-- uses  refuse event
-- KEYS  letters letterage
--
-- Needs the argument `upto`, a time in ms. Defines find_dead_letters(group, id) -> ids, or nil and an error;
-- remove_dead_letter(group, id); dead_letters_payload(group, id, count) -> the payload of their event; and
-- count_dead_letters(group) -> their number up to `upto`.
local STEP = 100
if upto == '' then upto = now_ms end
local function find_dead_letters(group, id)
  if id == '' then return redis.call('ZRANGEBYSCORE', k_letterage(group), '-inf', upto, 'LIMIT', 0, STEP) end
  if redis.call('HEXISTS', k_letters(group), id) == 1 then return {id} end
  return nil, refuse(NOT_FOUND, 'the consumer group has no dead letter with this id', 'group', group, 'id', id)
end

local function remove_dead_letter(group, id)
  redis.call('HDEL', k_letters(group), id)
  redis.call('ZREM', k_letterage(group), id)
end

local function dead_letters_payload(group, id, count)
  return cjson.encode({group = group, count = count, reason = 'operator', id = id ~= '' and id or nil})
end

local function count_dead_letters(group)
  return redis.call('ZCOUNT', k_letterage(group), '-inf', upto)
end
