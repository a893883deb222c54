-- note_refusal: records for review that a tool call of a worker's agent was denied, or that it has been allowed since.
--
-- flags  allow-oom
-- uses  runs
-- ARGV  given_ms instance call is_refused
-- Only the first REFUSED_MAX different calls of a run are kept. Returns 1.
local REFUSED_MAX = 10
local t = task_of_run(instance)
if not t then return 1 end
local run = load_run(t)
local others = {}
for _, earlier in ipairs(run.refused) do
  if earlier ~= call then others[#others + 1] = earlier end
end
if is_refused ~= '' and #others < REFUSED_MAX then others[#others + 1] = call end
run.refused = others
store_run(t, run)
return 1
