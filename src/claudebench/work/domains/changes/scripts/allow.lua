-- allow: records that the user accepts a change's findings, and ends its task's question about them.
--
-- uses  presence sweep task changes change_records change_tasks decisions refuse event
-- ARGV  given_ms actor meta id fingerprints
-- `fingerprints` are those that the user has seen, in order and joined by spaces. Returns {position, record}.
local ALLOWED_MAX = 100 -- beyond this, the oldest are forgotten, and would stop the change again

local c, refusal = load_decided({id = id})
if not c then return refusal end
local t = c.n and load_task(c.n)
local current = {}
for at, finding in ipairs(c.findings or {}) do current[at] = finding.fingerprint end
if #current == 0 or not t or finished(t) or not t.options.is_asking then
  return refuse(CONFLICT, 'the change has no findings that wait for you; `claudebench review` shows its state')
end
if table.concat(current, ' ') ~= fingerprints then
  return refuse(CONFLICT, 'the change has other findings now; read them first')
end

c.allowed = c.allowed or {}
for _, finding in ipairs(c.findings) do c.allowed[#c.allowed + 1] = finding end
while #c.allowed > ALLOWED_MAX do table.remove(c.allowed, 1) end
c.findings = nil
c.updated_ms = now_ms
save_change(c)
if not is_taken_over(t) then
  local undecided, facts = open_drop_questions(t)
  if undecided == '' then resume_asking_task(t) else suspend(t, 'question', 'claudebench', undecided, facts) end
end
return {emit_change(c, 'allowed', c.revision), cmsgpack.pack(c)}
