-- advice_extension: the next step that a refusal suggests, if that is a command line. This default suggests none.
--
-- Each function returns the end of an error message.

local function advise_on_halt() return '' end
local function advise_on_loss() return '' end
local function advise_on_full_log() return '' end
local function advise_on_existing_member(name) return '' end
local function advise_on_foreign_task(member) return '' end
local function advise_on_pending_task(t, choice) return '' end
local function advise_on_taken_task() return '' end
