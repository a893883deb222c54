-- decisions: the common start of a rejection and a drop.
-- uses  change_records outcomes series
--
-- A `decision` is an unpacked `PackedDecision` (store.py). Its `landed` is what the user sees in git, which the server
-- lacks if a worker was killed right after a landing.

-- Returns the change with `landed` applied, or nil and an error. Writes nothing.
local function load_decided(decision)
  local landed = decision.landed
  local c = landed and change_for(landed, decision.series) or find_change(decision.id)
  if not c then return nil, refuse_unknown(decision.id) end
  local refusal = refuse_change(c)
  if refusal then return nil, refusal end
  if not landed then return c end
  refusal = refuse_series(load_series(decision.series))
  if refusal then return nil, refusal end
  decision.verb = apply_outcome(c, landed, decision.series)
  return c
end

-- Saves what load_decided has applied.
local function save_landed(c, decision)
  if not decision.landed then return end
  store_series(load_series(decision.series))
  save_outcome(c, decision.landed, decision.verb)
end
