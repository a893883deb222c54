-- split_tasks: the order of a split task and its parts.
-- uses  task dependencies reopening
-- KEYS  task waits stuck
--
-- A split task waits for its parts, but they build on its change. If that change is rejected or evicted, the task gets
-- the option `precedes_parts`, and its parts wait for it instead. The order is restored when its own work is done.

-- Returns the tasks that task t is a part of, directly or through another part. Only parts have a `depth`.
local function ancestors_of(t)
  local ancestors = {}
  while t and t.options.depth do
    t = load_task(t.options.parent)
    ancestors[#ancestors + 1] = t
  end
  return ancestors
end

local function is_part_of(part, t)
  for _, ancestor in ipairs(ancestors_of(part)) do
    if ancestor.n == t.n then return true end
  end
  return false
end

-- Makes task `later` depend on task `earlier`, instead of the other way round. It does not wait yet.
local function reverse_dependency(earlier, later)
  remove_dependency(earlier, later.n)
  local numbers = dependencies_of(later)
  for _, n in ipairs(numbers) do
    if n == earlier.n then return end
  end
  numbers[#numbers + 1] = earlier.n
  redis.call('HSET', k_task(later.n), 'deps', table.concat(numbers, ' '))
  index_dependencies(later)
end

-- Makes a reopened part wait for each ancestor that precedes its parts. Nobody may hold the part.
local function wait_for_ancestors(part)
  for _, ancestor in ipairs(ancestors_of(part)) do
    if ancestor.options.precedes_parts and ancestor.status ~= 'cancelled' then
      reverse_dependency(ancestor, part)
      wait_again(part, ancestor.n)
    end
  end
end

-- Frees the parts that wait for task t, and returns whether there were any. If so, t must not be completed yet: release
-- it, and call renew_dependencies.
local function resume_parts(t)
  if not t.options.precedes_parts then return false end
  t.options.precedes_parts = nil
  local has_parts = false
  for _, n in ipairs(redis.call('SUNION', k_waits(t.n), k_stuck(t.n))) do
    local dependent = load_task(n)
    if dependent and is_part_of(dependent, t) then
      reverse_dependency(dependent, t)
      has_parts = true
    end
  end
  return has_parts
end
