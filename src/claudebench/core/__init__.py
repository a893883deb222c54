"""The coordination server: tasks, events, resilience, fleets, the SQL record and the store.

`domains/` has its commands, and `ledger/` their shared Lua. The other packages are the services that the domains of all
three parts use. Nothing here imports from `agents` or `work`.
"""
