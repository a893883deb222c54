-- fence: stops servers of an older schema version from changing a workspace: their first read of a key fails.
--
-- flags  allow-oom
-- KEYS  meta fence
-- ARGV  version
-- Returns 1 if the workspace was not fenced before, else 0.
if redis.call('TYPE', k_fence).ok ~= 'hash' then return 0 end
redis.call('RENAME', k_fence, k_meta)
redis.call('SET', k_fence, version)
return 1
