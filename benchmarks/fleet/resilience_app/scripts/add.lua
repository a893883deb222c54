-- add: count an order.
--
-- uses  presence event
-- KEYS  orders
-- ARGV  given_ms actor meta item
-- Returns {position, orders}.
local orders = redis.call('INCR', k_orders)
return {emit('x.order.added', item, '{"orders":' .. orders .. '}'), orders}
