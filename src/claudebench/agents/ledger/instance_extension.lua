-- instance_extension: an agent session's files are released with it.
-- uses  path_leases

local function after_instance_ended(i) release_all_paths(i, 'session ended') end
