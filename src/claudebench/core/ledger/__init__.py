"""The Lua that several domains share: the state machine of tasks, the liveness of instances, and what ends with them.

These files are parts: a script includes them with `uses` (`core/store/script.py`). One script must change a task, its
owner and the owner's files together, so they cannot belong to one domain. `docs/explanation/ledger.md` has the rules.
"""
