-- get: returns a task.
--
-- uses  refuse wait_reasons advice_extension
-- KEYS  task meta done comments children waits stuck
-- ARGV  n
-- Returns {doc, row, result, error, text, metadata, description, arguments, open dependencies, progress, comments, up
-- to CHILDREN_MAX children, the tasks that wait for this one}; fails with NOT_FOUND and the reason `unknown`, `lost` or
-- `gone`, with the status of a task that was completed.
local CHILDREN_MAX = 100
local DOC = 1
local ROW = 2
local DEPENDENCIES = 9
local COMMENTS = 11
local CHILDREN = 12
local DEPENDENTS = 13
local fields = redis.call('HMGET', k_task(n), 'doc', 'row', 'result', 'error', 'text', 'metadata', 'description',
  'arguments', 'deps', 'progress')
if fields[DOC] then
  fields[DEPENDENCIES] = waits_for(n, fields[ROW], fields[DEPENDENCIES])
  fields[COMMENTS] = redis.call('LRANGE', k_comments(n), 0, -1)
  fields[CHILDREN] = redis.call('ZRANGE', k_children(n), 0, CHILDREN_MAX - 1)
  fields[DEPENDENTS] = redis.call('SUNION', k_waits(n), k_stuck(n))
  return fields
end
if tonumber(n) > tonumber(redis.call('HGET', k_meta, 'seq') or 0) then
  return refuse(NOT_FOUND, 'there is no such task', 'reason', 'unknown', 'about', 'task')
end
for _, range in ipairs(cmsgpack.unpack(redis.call('HGET', k_meta, 'skipped') or cmsgpack.pack({}))) do
  if range[1] <= tonumber(n) and tonumber(n) <= range[2] then
    return refuse(NOT_FOUND, 'the task was lost when the store lost changes, or never existed' .. advise_on_loss(),
      'reason', 'lost', 'about', 'task')
  end
end
local completed = redis.call('GETBIT', k_done, n) == 1
return refuse(NOT_FOUND, 'the task was deleted, or finished long ago; read old tasks with `archived`', 'reason', 'gone',
  'about', 'task', 'status', completed and 'completed')
