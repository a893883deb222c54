"""Commands that can run twice without harm, and those for users.

Generated from the commands by `python scripts/reference.py`. Do not edit.
"""

# fmt: off
REPEATABLE = frozenset({
    "agent.begin_run", "agent.get_report", "agent.list_halts", "agent.set_report", "approval.list",
    "approval.list_answered", "approval.list_remembered", "audit.tail", "audit.verify", "batch.get", "batch.list",
    "budget.check", "budget.get", "change.begin_rebuild", "change.confirm", "change.finish_drop",
    "change.finish_merge", "change.finish_reword", "change.get", "change.get_preview", "change.heartbeat",
    "change.list", "change.record", "change.report_previews", "change.update", "circuit.list", "command.list",
    "event.activity", "event.dead.list", "event.lag", "event.list", "event.search", "event.wait", "fleet.get",
    "fleet.get_leader", "fleet.report", "hook.config_change", "hook.pre_tool", "hook.session_start",
    "instance.check_health", "instance.list", "instance.set_pause", "issue.get_text", "issue.import", "issue.list",
    "issue.withdraw", "lease.list", "lease.report_turn", "lease.take", "limit.list", "limit.set", "lock.acquire",
    "lock.list", "member.get_own", "member.list", "pattern.get", "pattern.history", "pattern.shares", "problem.list",
    "pull_request.assign", "pull_request.list", "pull_request.record", "record.list_workspaces", "record.rebuild",
    "record.status", "record.verify", "rpc.discover", "schedule.get", "schedule.list", "session.finish_task",
    "session.get", "session.list", "session.list_denied", "session.list_tasks", "session.next_task",
    "session.timeline", "state.get", "state.list", "system.batch.process", "system.get_state", "system.health",
    "system.heartbeat", "system.metrics", "system.quorum.vote", "system.register", "task.backlog", "task.count",
    "task.create_token", "task.get", "task.history", "task.list", "task.output", "task.renew", "task.wait", "task.why",
    "todo.list", "trace.get", "trace.list", "undo.diff", "undo.forget", "undo.list", "undo.plan", "undo.status",
    "usage.list", "usage.report", "vote.get", "vote.list", "webhook.get", "webhook.list", "webhook.test",
    "workspace.get", "workspace.list",
})
FOR_PERSONS = frozenset({
    "agent.halt", "agent.resume", "approval.answer", "approval.revoke", "audit.accept", "audit.tail", "audit.verify",
    "budget.raise", "budget.set", "change.allow", "change.approve", "change.drop", "change.reject",
    "change.request_merge", "change.request_preview", "change.reword", "change.submit", "change.take_over",
    "circuit.reset", "circuit.trip", "delivery.pause", "delivery.resume", "event.dead.drop", "event.dead.retry",
    "event.group.drop", "event.group.resolve_gaps", "issue.approve", "issue.get_text", "issue.import",
    "issue.withdraw", "lease.release", "limit.set", "loss.review", "member.add", "member.remove", "member.rotate",
    "pattern.switch", "pull_request.assign", "pull_request.deliver", "pull_request.record", "record.list_workspaces",
    "record.rebuild", "record.verify", "task.answer", "undo.apply", "undo.diff", "undo.dismiss", "undo.forget",
    "undo.list", "undo.plan", "undo.status", "webhook.add", "webhook.remove", "webhook.rotate", "webhook.test",
})
