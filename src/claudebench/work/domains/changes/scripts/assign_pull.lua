-- assign_pull: returns the active pull request of a held task, and creates it if there is none. Safe to repeat.
--
-- uses  presence sweep task dependencies persons changes unlanded_work pull_requests change_tasks refuse event
-- KEYS  activepulls
-- ARGV  given_ms actor meta n epoch repository target
-- Returns {position, record}. There is no record if the task stays in another series.
local ACTIVE_PULLS_MAX = 900 -- below the limit of series, so that other merge queues keep working

local function has_landed_elsewhere(t)
  local c = t and change_of(t)
  return c and is_in_series(c) and not is_pull_series(c.series)
end

-- Returns whether a task needs work that only a landing branch has. A root's dependencies include its parts.
local function builds_on_other_series(root)
  for _, number in ipairs(dependencies_of(root)) do
    if has_landed_elsewhere(load_task(number)) then return true end
  end
  return has_landed_elsewhere(root)
end

local t = load_task(n)
if not t then return refuse(NOT_FOUND, 'there is no such task', 'about', 'task') end
local refusal = refuse_unless_holder(t, tonumber(epoch))
if refusal then return refusal end
local root = root_of(t)
local c = change_of(t)
local p = active_pull_request_of(t)
local needs_none = not p and (builds_on_other_series(root) or (c and is_change_done(c)))
if needs_none or has_landed_elsewhere(t) then return {last_position(), '', is_repeatable = true} end
if not p and redis.call('ZCARD', k_activepulls) >= ACTIVE_PULLS_MAX then
  return refuse(LIMIT, 'too many tasks wait for their pull requests; merge or close some',
    'reason', 'pullRequests', 'limit', ACTIVE_PULLS_MAX)
end

-- After a start with the wrong remote or target, the task need not stay there.
local has_moved = p and (p.repository ~= repository or p.target ~= target)
if not p then
  p = create_pull_request(root, repository, target, calling_member())
elseif has_moved and is_pull_unneeded(p, t) then
  p.repository = repository
  p.target = target
  store_pull_request(p)
  emit_pull_request(p, 'assigned')
end
join_pull_request(t, p)
return {last_position(), pack_pull_request(p), is_repeatable = true}
