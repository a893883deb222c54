-- decisions: the common start of the user's decisions about a change.
-- uses  persons change_records outcomes series refuse pull_requests
-- KEYS  changedetails
--
-- A `decision` is an unpacked `PackedDecision` (store.py). Its `landed` is what the user sees in git, which the server
-- lacks if a worker was killed right after a landing.

local function name_change(c) return c.n and c.task_id or c.id end

local function refuse_as_changed(c)
  return refuse(CONFLICT, name_change(c) .. ' has changed since you read it; review it again', 'reason', 'digest')
end

-- Returns an error if the user has read something other than the landed revision. `digest` may be nil.
local function refuse_stale(c, digest)
  if not digest or digest == (c.digest or '') then return nil end
  -- While an agent revises the change, the landed revision is among the earlier ones.
  local earlier = not c.digest and redis.call('HGET', k_changedetails(c.id), 'digest:' .. c.landed_revision)
  if digest ~= earlier then return refuse_as_changed(c) end
end

-- Returns an error unless a change waits for its merge, with this digest.
local function refuse_unmergeable(c, digest)
  if c.state == 'merged' or c.is_unpushed then return refuse(CONFLICT, name_change(c) .. ' is already merged') end
  if not is_in_series(c) or not accepts_revision(c, c.landed_revision) then
    return refuse(CONFLICT, name_change(c) .. ' has no revision that can be merged now', 'state', c.state)
  end
  if digest ~= c.digest then return refuse_as_changed(c) end
end

-- Returns an error if a change belongs to a pull request, because only the forge can approve and merge it.
local function refuse_pull_change(c)
  local p = is_pull_series(c.series) and load_pull_request(c.series)
  if not p then return nil end
  local place = p.url ~= '' and ': ' .. p.url or ', which `claudebench work --pull-requests` opens'
  return refuse(CONFLICT, name_change(c) .. ' is approved and merged in its pull request' .. place,
    'reason', 'pullRequest')
end

-- Returns an error unless the caller's executor can reach a change. Only its own user has a clone's series.
local function refuse_requester(c, verb)
  if is_shared(c.series) then return refuse_change(c) end
  local member = load_series(c.series).member
  if member == calling_member() then return nil end
  return refuse(UNAUTHORIZED, name_change(c) .. ' has landed in the clone of ' .. person(member) ..
    '; ask them to ' .. verb .. ' it')
end

-- Returns the change with `landed` applied, or nil and an error. Writes nothing.
local function load_decided(decision)
  local landed = decision.landed
  local c = landed and change_for(landed, decision.series) or find_change(decision.id)
  if not c then return nil, refuse_unknown(decision.id) end
  local refusal = refuse_change(c) or refuse_stale(c, decision.digest)
  if refusal then return nil, refusal end
  if landed and is_from_other_branch(c, landed, decision.series) then decision.landed = nil end
  if not decision.landed then return c end
  refusal = refuse_series(load_series(decision.series))
  if refusal then return nil, refusal end
  decision.verb = apply_outcome(c, landed, decision.series)
  return c
end

-- Saves what load_decided has applied.
local function save_landed(c, decision)
  if not decision.landed then return end
  store_series(load_series(decision.series))
  local verb = save_outcome(c, decision.landed, decision.verb)
  if verb then emit_outcome(c, decision.landed, verb) end
end
