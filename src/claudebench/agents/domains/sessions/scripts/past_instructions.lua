-- past_instructions: returns the instructions on its tasks that a session has received already.
--
-- uses  session instructions
-- ARGV  given_ms instance
-- Returns {the code of its prompt or '', {row, ...}}, with rows as in instruction_rows.
local rows = {}
for _, t in ipairs(tasks_read_by(instance)) do
  for _, row in ipairs(instruction_rows(t, instance, 1, load_progress(t).sent)) do rows[#rows + 1] = row end
end
local run = worker_task_of(instance)
return {run and prompt_code(run) or '', rows}
