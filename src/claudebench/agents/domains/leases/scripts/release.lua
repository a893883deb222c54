-- release: ends leases of files, also other sessions' leases.
--
-- flags  allow-oom
-- uses  path_leases event
-- KEYS  leased
-- ARGV  given_ms actor meta held reason
-- `held` is a JSON list of {session, file}. Returns {position, number of ended leases}.
local released = 0
for _, lease in ipairs(cjson.decode(held)) do
  local i, file = unpack(lease)
  if redis.call('ZSCORE', k_leased(i), file) then
    release_paths(i, {file}, reason)
    released = released + 1
  end
end
return {released > 0 and last_position() or '', released}
