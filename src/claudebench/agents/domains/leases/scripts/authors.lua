-- authors: returns the present and former leases of other sessions than the actor, for files with a common prefix.
--
-- uses  clock agent_sessions path_leases
-- KEYS  authors leasepaths leased session
-- ARGV  given_ms actor prefix
-- `prefix` is the start of a path after its checkout. Returns {{file, session, ms since the start of the lease, ms
-- since its end}, ...}, with at most LEASED_MAX present leases.
local LEASED_MAX = 1000
local session = session_of(actor)
local reply = {}
local starter = redis.call('HGET', k_session(session), 'startedBy')
local function add(lease, began_ms, ended_ms)
  local file, i = split_lease(lease)
  if i == session or i == starter or string.sub(absolute(file), 1, #prefix) ~= prefix then return end
  reply[#reply + 1] = {file, i, now_ms - (began_ms or redis.call('ZSCORE', k_leased(i), file)), now_ms - ended_ms}
end

for _, entry in ipairs(redis.call('ZRANGEBYLEX', k_leasepaths, '[' .. prefix, '(' .. prefix .. '\255',
    'LIMIT', 0, LEASED_MAX)) do
  add(string.match(entry, '%z(.*)'), nil, now_ms)
end
local former = redis.call('ZREVRANGE', k_authors, 0, -1, 'WITHSCORES')
for at = 1, #former, 2 do
  local began_ms, lease = string.match(former[at], '^(%d+)%z(.*)')
  add(lease, began_ms, former[at + 1])
end
return reply
