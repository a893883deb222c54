"""One package for each agent of `known_agents`, with its `adapter` and its `settings`.

`setup` changes settings files, `checks` tests the result, and `programs` has the hook and MCP programs that agents
start.
"""
