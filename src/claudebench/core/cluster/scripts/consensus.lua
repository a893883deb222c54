-- consensus: saves which engine decides for the servers of this store, or refuses a server with another one.
--
-- flags  allow-oom
-- uses  clock
-- KEYS  format serverage
-- ARGV  given_ms server engine may_switch offered_id
-- `engine` is 'store', the name of an etcd, or '' to read the id. It changes only while no other server runs.
-- Returns {the engine after that, the id by which etcd knows this store}.
if offered_id ~= '' then redis.call('HSETNX', k_format, 'installation', offered_id) end
local saved_engine, id = unpack(redis.call('HMGET', k_format, 'consensus', 'installation'))
local running = redis.call('ZRANGEBYSCORE', k_serverage, '(' .. now_ms, '+inf', 'LIMIT', 0, 2)
local is_alone = #running == 0 or (#running == 1 and running[1] == server)
local may_save = not saved_engine or (may_switch == '1' and is_alone)
if engine ~= '' and engine ~= saved_engine and may_save then
  redis.call('HSET', k_format, 'consensus', engine)
  saved_engine = engine
end
return {saved_engine or '', id or ''}
