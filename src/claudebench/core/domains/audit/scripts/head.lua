-- head: reads or moves the head of the audit, a copy of its newest row.
--
-- flags  allow-oom
-- KEYS  audit
-- ARGV  mode from_seq from_mac seq id mac key key_since
-- Returns the names and values of the hash after the change. The mode `advance` moves the head only from `from_seq` and
-- `from_mac`, `accept` moves it from any value, `read` changes nothing. `key_since` is the first row signed with `key`
-- if the key has changed, else 0.
local fields_max = 256
local head_seq, head_mac = unpack(redis.call('HMGET', k_audit, 'seq', 'mac'))
local is_expected = not head_seq or (head_seq == from_seq and head_mac == from_mac)
if mode == 'accept' then
  for _, name in ipairs(redis.call('HKEYS', k_audit)) do
    local first_row = string.match(name, '^from:(%d+)$')
    if first_row and tonumber(first_row) > tonumber(seq) then redis.call('HDEL', k_audit, name) end
  end
end
if mode == 'accept' or (mode == 'advance' and is_expected) then
  redis.call('HSET', k_audit, 'seq', seq, 'id', id, 'mac', mac, 'key', key)
  if key_since ~= '0' and redis.call('HLEN', k_audit) < fields_max then
    redis.call('HSET', k_audit, 'from:' .. key_since, key)
  end
end
return redis.call('HGETALL', k_audit)
