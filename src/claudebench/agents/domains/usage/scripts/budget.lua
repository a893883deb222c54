-- budget: reads or sets a field of the configured budgets or, with a `name`, of one day's or task's budget state.
--
-- flags  allow-oom
-- KEYS  budgets budget
-- ARGV  name field value
-- Returns the previous value, or ''. The value '' only reads, and 'none' removes the field.
local KEPT_S = 90 * 86400
local key = name == '' and k_budgets or k_budget(name)
local previous = redis.call('HGET', key, field) or ''
if value == '' or value == previous then return previous end
if value == 'none' then
  redis.call('HDEL', key, field)
else
  redis.call('HSET', key, field, value)
end
if name ~= '' then redis.call('EXPIRE', key, KEPT_S) end
return previous
