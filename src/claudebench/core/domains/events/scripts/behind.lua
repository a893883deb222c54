-- behind: returns the readers of the log in the store that have not passed a position.
--
-- uses  position
-- KEYS  ev evmeta groups group audit
-- ARGV  position has_record
-- Returns {newest position of the log or '', kind, name, ...}. `position` is '' for the newest one. The kind is
-- `record`, `audit` or `consumer`, and the name identifies the consumer group. The record also writes the audit. It
-- reports its position for the first time after it has written events of the workspace, so with `has_record` ('1') a
-- missing report counts as behind.
local RECORD = 'record'
local newest = redis.call('XREVRANGE', k_ev, '+', '-', 'COUNT', 1)[1]
local log_end
if newest then
  log_end = newest[1]
else
  log_end = redis.call('HGET', k_evmeta, 'trimmed') or ''
end
local target = position == '' and log_end or position
local has_reported = redis.call('HEXISTS', k_groups, RECORD) == 1
local reply = {log_end}
local groups = redis.call('HGETALL', k_groups)
local function add(kind, name)
  reply[#reply + 1] = kind
  reply[#reply + 1] = name
end
for at = 1, #groups, 2 do
  local group = groups[at]
  local partitions = math.max(1, groups[at + 1])
  for partition = 0, partitions - 1 do
    if is_before(redis.call('HGET', k_group(group, partition), 'pos') or '', target) then
      add(group == RECORD and 'record' or 'consumer', group)
      break
    end
  end
end
if has_record == '1' and not has_reported and target ~= '' then add('record', RECORD) end
local audited = redis.call('HGET', k_audit, 'id') or ''
if (has_record == '1' or has_reported) and is_before(audited, target) then add('audit', 'audit') end
return reply
