-- register_key: registers the current audit key, unless the server lacks a key that has signed audits of this store.
--
-- flags  allow-oom
-- KEYS  auditkeys
-- ARGV  current ...
-- Returns the ids of the missing keys. The arguments after `current` are the ids of all keys that the server knows.
local known = {}
local missing = {}
for index = 2, #ARGV do known[ARGV[index]] = true end
for _, id in ipairs(redis.call('SMEMBERS', k_auditkeys)) do
  if not known[id] then missing[#missing + 1] = id end
end
if #missing == 0 then redis.call('SADD', k_auditkeys, current) end
return missing
