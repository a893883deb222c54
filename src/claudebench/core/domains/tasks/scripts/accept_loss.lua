-- accept_loss: ends the report of a loss, unless more was lost than the operator has seen.
--
-- flags  allow-oom
-- uses  event refuse advice_extension
-- KEYS  loss
-- ARGV  given_ms actor meta seen
-- Returns {position}; '' if there is no loss. `seen` has the fields of an `OpenLoss`, separated by spaces.
local loss = redis.call('HMGET', k_loss, 'atMs', 'certain', 'from', 'to', 'count')
local at_ms, certain, from, to = unpack(loss)
if not at_ms then return {''} end
if table.concat(loss, ' ') ~= seen then
  return refuse(CONFLICT, 'the store has lost more' .. advise_on_loss())
end
redis.call('DEL', k_loss)
return {emit('loss.accepted', '-', cjson.encode({from = from, to = to, certain = certain == '1'}))}
