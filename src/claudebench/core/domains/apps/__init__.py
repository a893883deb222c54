"""Apps: commands, hooks, subscribers and Lua scripts of third parties, run inside this server.

An app is one or more Python modules and at most one `AppStore`. It is named at start (`--app`) or installed as a
distribution with an entry point in `claudebench.handlers`. Its Python is trusted and runs in the server process. The
limits below prevent mistakes, not attacks:

- Commands are named `<app>.<verb>`, `<app>.<noun>.<verb>` or `x.<app>.<verb>`. The domains of ClaudeBench are reserved.
- Keys begin with `cb:{workspace}:x:<app>:`. `lua_check` rejects a script that could reach any other key.
- Events are named `x.<app>.*` and must be declared.
- An app calls other domains through `Context.commands`, not through their stores.
- A handler that raises, times out or returns an undeclared type fails its own request only (`runner`). A handler that
  blocks the event loop delays all requests; the server logs its name.

The server does not start with an invalid app.
"""
