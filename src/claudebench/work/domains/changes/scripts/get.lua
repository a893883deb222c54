-- get: returns a change by its own id or by its task's, with its latest details or a landed revision's.
--
-- uses  change_records status_facts refuse
-- KEYS  changedetails
-- ARGV  given_ms id with_diff revision
-- `revision` is 0 for the latest details. Returns {record, details, comments, CI log, diff, overall comment}.
local c = find_change(id)
if not c then return refuse_unknown(id) end
correct_progress(c)
local key = k_changedetails(c.id)
local suffix = ''
if tonumber(revision) == c.details_revision then
  c.digest = c.details_digest
elseif revision ~= '0' then
  suffix = ':' .. revision
  c.digest = redis.call('HGET', key, 'digest' .. suffix)
end
local details, comments, output = unpack(redis.call('HMGET', key, 'details' .. suffix, 'comments', 'output'))
if revision ~= '0' and not details then
  return refuse(NOT_FOUND, 'revision ' .. revision .. ' of ' .. id .. ' has not landed, or is no longer kept')
end
local diff = with_diff == '1' and redis.call('HGET', key, 'diff' .. suffix)
return {cmsgpack.pack(c), details, comments, output, diff, redis.call('HGET', key, 'text')}
