-- batch_show: returns a batch with some of its failures.
--
-- uses  refuse
-- KEYS  batch batchfailures
-- ARGV  id after limit
-- Returns {{id, state, method, caller, processor, total, done, failed, createdMs, endedMs}, {failure, ...}}, with up to
-- `limit` failures of items after number `after`.
local fields = redis.call('HMGET', k_batch(id), 'state', 'method', 'caller', 'processor', 'total', 'done', 'failed',
  'createdMs', 'endedMs')
if not fields[1] then return refuse(NOT_FOUND, 'there is no such batch', 'batchId', id, 'about', 'batch') end
return {{id, unpack(fields)}, redis.call('ZRANGEBYSCORE', k_batchfailures(id), '(' .. after, '+inf', 'LIMIT', 0, limit)}
