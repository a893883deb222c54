-- budget: sets a field of the budgets or, with a `name`, of the budget of one day or task.
--
-- flags  allow-oom
-- KEYS  budgets budget
-- ARGV  name field value
-- Returns the former value, or ''. The value '' only reads, and 'none' removes the field.
local KEPT_S, key = 7776000, name == '' and k_budgets or k_budget(name)
local former = redis.call('HGET', key, field) or ''
if value == '' or value == former then return former end
if value == 'none' then redis.call('HDEL', key, field) else redis.call('HSET', key, field, value) end
if name ~= '' then redis.call('EXPIRE', key, KEPT_S) end
return former
