-- instance_extension: what a higher part adds to the end of an instance. This default adds nothing.

local function after_instance_ended(i) end
