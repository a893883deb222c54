-- instance_extension: what a higher layer adds to the end of an instance. This default adds nothing.

-- Runs when instance i goes offline or is unregistered, before the event. `has_died` is false for an orderly end.
local function after_instance_ended(i, has_died) end
