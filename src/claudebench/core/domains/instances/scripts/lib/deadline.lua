-- deadline: moves the deadline of an instance that registers, before the sweep runs. Offline instances stay offline.
-- uses  clock
-- KEYS  alive inst
local timeout_ms = redis.call('HGET', k_inst(actor), 'deadAfterMs')
if timeout_ms then redis.call('ZADD', k_alive, 'XX', now_ms + timeout_ms, actor) end
