-- take: leases files to the session of the actor, all or none, unless another active session has leased one of them.
--
-- flags  allow-oom
-- uses  agent_sessions path_leases clock event refuse
-- KEYS  inst session leases leased active
-- ARGV  given_ms actor meta files leased_max repository checkout watched waits
-- `files` is a JSON list. All are checked, and the first `leased_max` are leased. The actor works in `checkout`.
-- `watched` is a JSON list of checkouts and repositories. Returns {position, unleased, others, denied, elsewhere}: how
-- many files are not leased because of a limit; the other sessions that are active in the watched places; the leases of
-- others for these files, and for the same files in other checkouts, both as in `list`. Only the position is returned
-- if the actor is no agent session. With `waits` 1, the session waits for the denied files.
-- A denial also returns the result of find_deadlock.

-- The leases that other sessions have for a file.
-- Defines add_conflicts(session, file, conflicts), which sorts a file's leases into three lists: `denied`, of
-- other active sessions; `elsewhere`, of such sessions for the same file in other checkouts; and `former`, which end
-- when `session` leases the file. Also describe_leases(leases) -> rows as `list` returns them, at most SHOWN_MAX.
local SHOWN_MAX = 20
local function add_conflicts(session, file, conflicts)
  local in_all_checkouts = string.match(file, '^%Z*%z%Z*%z')
  for _, lease in ipairs(redis.call('ZRANGEBYLEX', k_leases,
      '[' .. in_all_checkouts, '(' .. in_all_checkouts .. '\255')) do
    local leased, holder = split_lease(lease)
    local is_same = leased == file
    if is_other(session, holder) then table.insert(is_same and conflicts.denied or conflicts.elsewhere, lease)
    elseif is_same then table.insert(conflicts.former, lease) end
  end
end

local function describe_leases(leases)
  local rows = {}
  for at = 1, math.min(#leases, SHOWN_MAX) do
    local file, i = split_lease(leases[at])
    rows[at] = {file, i, tonumber(redis.call('ZSCORE', k_leased(i), file)), current_task(i)}
  end
  return rows
end

-- Sessions of other workspaces that changed files here.
-- Defines forget_inactive(), which releases the files of up to FORGOTTEN_MAX of them that are inactive. Their own
-- workspace does not do this at their end.
local FORGOTTEN_MAX = 2
local function forget_inactive()
  for _, i in ipairs(redis.call('ZRANGEBYSCORE', k_active, '-inf', now_ms, 'LIMIT', 0, FORGOTTEN_MAX)) do
    if is_foreign(i) then release_all_paths(i, 'inactive') else redis.call('ZREM', k_active, i) end
  end
end

local SESSION_MAX = 1000
local LEASES_MAX = 20000
local session = session_of(actor)
if not is_foreign(session) then
  if redis.call('EXISTS', k_session(session)) == 0 then return {''} end
  if redis.call('EXISTS', k_inst(session)) == 0 then
    return refuse(STALE, 'ClaudeBench has ended this session meanwhile; repeat the call to start it again')
  end
end
forget_inactive()
set_active(session, not is_foreign(session), repository, checkout)
local others = {}
for _, place in ipairs(cjson.decode(watched)) do
  for _, i in ipairs(active_in(place, session)) do others[#others + 1] = i end
end

-- A session waits only for files that it has named. After `git add -A`, it names its own files instead.
local new = {}
local awaited = {}
local conflicts = {denied = {}, elsewhere = {}, former = {}}
for at, file in ipairs(cjson.decode(files)) do
  if not redis.call('ZSCORE', k_leased(session), file) then
    local denied_before = #conflicts.denied
    add_conflicts(session, file, conflicts)
    if at <= tonumber(leased_max) then
      new[#new + 1] = file
      if waits == '1' and #conflicts.denied > denied_before then awaited[#awaited + 1] = file end
    end
  end
end
if conflicts.denied[1] then
  local denied = {}
  local holders = {}
  for at, lease in ipairs(conflicts.denied) do denied[at], holders[at] = split_lease(lease) end
  await_files(actor, awaited)
  if actor ~= session then await_files(session, awaited) end -- the session continues if its subagent gives up
  return {emit_paths('path.conflict', session, denied, {holders = holders}), 0, others,
    describe_leases(conflicts.denied), {}, find_deadlock(session)}
end

local free = math.min(SESSION_MAX - redis.call('ZCARD', k_leased(session)), LEASES_MAX - redis.call('ZCARD', k_leases))
local unleased = 0
while #new > math.max(free, 0) do
  table.remove(new)
  unleased = unleased + 1
end
if new[1] then
  for _, lease in ipairs(conflicts.former) do
    local file, i = split_lease(lease)
    release_paths(i, {file}, is_active(i) and 'handed over' or 'inactive')
  end
end
for _, file in ipairs(new) do add_path(session, file) end
return {emit_paths('path.leased', session, new, {}) or '', unleased, others, {}, describe_leases(conflicts.elsewhere)}
