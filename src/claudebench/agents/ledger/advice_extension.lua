-- advice_extension: the command lines that the refusals of `core` suggest.
--
-- It replaces core/ledger/advice_extension.lua. Each function returns the end of an error message.

local function advise_on_halt() return ' until `claudebench resume`' end

local function advise_on_loss() return '; run: claudebench data loss' end

local function advise_on_full_log() return '; see claudebench event lag' end

local function advise_on_existing_member(name) return '; for a new token, type: claudebench member rotate ' .. name end

local function advise_on_foreign_task(member) return '; start the worker with --from ' .. member end

-- The next two answer a request to change a task's agent.
local function advise_on_pending_task(t, choice)
  return '; change its agent with: claudebench task update t-' .. t.n .. " --agent '" .. choice .. "'"
end

local function advise_on_taken_task() return '; to change its agent, cancel it and retry it with --agent' end
