-- loss: reports that the store has lost changes, or may have.
-- uses  clock event position
-- KEYS  loss meta
--
-- Records a loss, merged with any that the operator has not accepted yet, and emits an event if it is new or has become
-- certain. `from` is the last position before the lost events, and identifies the loss. `to` is '' if it is not known.
local function report_loss(from, to, is_certain)
  local last_from, was_certain = unpack(redis.call('HMGET', k_meta, 'lossFrom', 'lossCertain'))
  local is_news = from ~= last_from or (is_certain and was_certain == '0')
  local open_from, open_to, certain = unpack(redis.call('HMGET', k_loss, 'from', 'to', 'certain'))
  if not is_news and not open_from then return end -- the operator has accepted it
  local merged_from = from
  local merged_to = to
  if open_from and is_before(open_from, from) then merged_from = open_from end
  if open_to and is_before(to, open_to) then merged_to = open_to end
  if is_certain then certain = '1' end
  redis.call('HSET', k_loss, 'from', merged_from, 'to', merged_to, 'certain', certain or '0')
  redis.call('HSETNX', k_loss, 'atMs', now_ms)
  if from ~= last_from or not open_from then redis.call('HINCRBY', k_loss, 'count', 1) end
  if not is_news then return end
  redis.call('HSET', k_meta, 'lossFrom', from, 'lossCertain', is_certain and '1' or '0')
  emit('store.rolled_back', '-', cjson.encode({from = from, to = to, certain = is_certain}))
end
