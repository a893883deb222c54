"""The Lua about changes, issues and pull requests that several domains share."""
