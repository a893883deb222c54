-- count: the number of orders.
--
-- KEYS  orders
-- ARGV
-- Returns the number.
return tonumber(redis.call('GET', k_orders) or 0)
