-- instance_extension: releases an agent session's files when the session ends.
-- uses  path_leases
--
-- It replaces core/ledger/instance_extension.lua.

local function after_instance_ended(i) release_all_paths(i, 'session ended') end
