"""The Lua that several domains share: the state machine of tasks, and the liveness of instances.

These files are parts: a script includes them with `uses` (`core/store/script.py`). One script must change a task and
its owner together, so they cannot belong to one domain. `docs/explanation/ledger.md` has the rules.

All scripts use these short names:

    t     a task, as `load_task` returns it
    n     a task's number: 7 for `t-7`
    i     the id of an instance, which is a worker or an agent session
    sig   a task's signature, which names its queue: `@type,role,role,+agent:model,~member`; each part is optional
"""
