"""The Lua about agent sessions that several domains share."""
