-- refuse: returns an error. A script must do this before it writes anything.

local UNAUTHORIZED = -32002
local NOT_FOUND = -32010
local CONFLICT = -32011
local STALE = -32012
local LIMIT = -32013

-- Returns an error reply with a JSON-RPC code. `...` are the names and values of error.data.
local function refuse(code, message, ...) return {code, message, ...} end
