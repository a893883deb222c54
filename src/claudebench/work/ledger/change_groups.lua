-- change_groups: counts the open changes by user and stage. `ChangeStage` in work/review/waiting.py lists the stages.
-- uses  task changes pull_requests
-- KEYS  openchanges
local GROUPED_CHANGES_MAX = 1000 -- as many as the review page lists
local NAMED_CHANGES_MAX = 4

local function landed_stage(c)
  if is_pull_series(c.series) then return 'pull_request' end
  if c.is_unpushed then return nil end
  if (c.merge_requested_by or '') ~= '' then return 'merge_requested' end
  if (c.merge_problem or '') ~= '' then return 'merge_failed' end
  return (c.approved_by or '') ~= '' and 'approved' or 'landed'
end

local function running_stage(c, t)
  if c.epoch ~= t.epoch then return 'working' end -- the state is from an earlier attempt
  if is_in_queue(c) then return c.state end
  -- A working change has a reason only while its agent repairs it.
  local is_repair = c.state == 'conflict' or c.state == 'check_failed' or (c.state == 'working' and c.reason ~= '')
  return is_repair and 'in_repair' or 'working'
end

-- Returns a change's stage, or nil if no worker has it and it needs no review.
local function stage_of(c)
  if is_in_series(c) and accepts_revision(c, c.landed_revision) then return landed_stage(c) end
  if c.state == 'dropped' then return 'merged_anyway' end
  local t = c.n and load_task(c.n)
  if t and t.status == 'in_progress' then return running_stage(c, t) end
  local is_retried = t and not finished(t)
  if not is_retried and (c.state == 'set_aside' or c.state == 'probably_merged') then return c.state end
end

-- Returns {{member, stage, count, {{id, title}, ...}}, ...}, with the oldest changes of each group.
local function group_changes()
  local groups = {}
  local by_name = {}
  for _, id in ipairs(redis.call('ZRANGE', k_openchanges, 0, GROUPED_CHANGES_MAX - 1)) do
    local c = load_change(id)
    local stage = stage_of(c)
    if stage then
      local name = stage .. ' ' .. (c.member or '')
      if not by_name[name] then
        by_name[name] = {member = c.member or '', stage = stage, count = 0, oldest = {}}
        groups[#groups + 1] = by_name[name]
      end
      local group = by_name[name]
      group.count = group.count + 1
      if group.count <= NAMED_CHANGES_MAX then group.oldest[group.count] = {c.n and c.task_id or c.id, c.title} end
    end
  end
  for at, group in ipairs(groups) do groups[at] = {group.member, group.stage, group.count, group.oldest} end
  return groups
end
