"""Commands that can run twice without harm.

Generated from the commands by `python scripts/reference.py`. Do not edit.
"""

# fmt: off
REPEATABLE = frozenset({
    "agent.list_halts", "agent.was_halted", "approval.list", "approval.list_answered", "approval.list_remembered",
    "audit.tail", "audit.verify", "ballot.list", "circuit.list", "event.activity", "event.dead.list", "event.lag",
    "event.list", "event.search", "event.wait", "hook.config_change", "hook.pre_tool", "hook.session_start",
    "instance.list", "lease.list", "lease.take", "limit.list", "limit.set", "pattern.history", "pattern.shares",
    "pattern.show", "record.rebuild", "record.status", "record.verify", "rpc.discover", "schedule.get",
    "schedule.list", "session.finish_task", "session.get", "session.list", "session.list_denied", "session.list_tasks",
    "session.next_task", "session.timeline", "system.batch.list", "system.batch.process", "system.batch.status",
    "system.check_health", "system.discover", "system.get_state", "system.gossip.report", "system.gossip.view",
    "system.health", "system.heartbeat", "system.leader.get", "system.list_problems", "system.list_workspaces",
    "system.lock.acquire", "system.lock.list", "system.metrics", "system.quorum.status", "system.quorum.vote",
    "system.register", "system.state.get", "system.state.list", "task.backlog", "task.count", "task.get",
    "task.history", "task.list", "task.output", "task.renew", "task.wait", "task.why", "todo.list", "trace.get",
    "trace.list", "webhook.list", "webhook.show", "webhook.test",
})
