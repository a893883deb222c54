-- below: returns files that other active sessions have leased in a directory.
--
-- uses  clock agent_sessions path_leases
-- KEYS  leasepaths
-- ARGV  given_ms actor directory limit
-- `directory` is a checkout, or a path after its checkout; it can also be a file. Returns {{file, session}, ...}.
local PAGE = 100
local session = session_of(actor)
local conflicts_with = {}
local reply = {}
for _, start in ipairs({directory .. '\0', directory .. '/'}) do
  local from = '[' .. start
  local page = nil
  repeat
    page = redis.call('ZRANGEBYLEX', k_leasepaths, from, '(' .. start .. '\255', 'LIMIT', 0, PAGE)
    for _, entry in ipairs(page) do
      if #reply == tonumber(limit) then return reply end
      local file, holder = split_lease(string.match(entry, '%z(.*)'))
      if conflicts_with[holder] == nil then conflicts_with[holder] = is_other(session, holder) end
      if conflicts_with[holder] then reply[#reply + 1] = {file, holder} end
    end
    from = '(' .. (page[PAGE] or '')
  until not page[PAGE]
end
return reply
