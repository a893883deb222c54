"""Views that show fields of events as columns, for users who read the record with an SQL tool.

The server does not read them. A view costs nothing when an event is written, and needs no retention or repair.

To change a view, add a migration that drops it, and let `server/backup/record_copy.py` still accept its former text.
"""

from __future__ import annotations

from claudebench.core.record.tables import IS_TASK_EVENT

# PostgreSQL cannot read any field of a JSON text that contains an escaped NUL. Escaped backslashes are replaced first,
# because the text after one may look like such an escape.
_POSTGRESQL_PAYLOAD = r"CAST(replace(replace(payload, '\\', '\u005c'), '\u0000', '\ufffd') AS json)"


def view_statements(dialect: str) -> dict[str, str]:
    """Return the statement that creates each view, by its name. `dialect` is `sqlite` or `postgresql`."""

    def field(name: str) -> str:
        if dialect == "sqlite":
            return f"json_extract(payload, '$.{name}')"
        return f"{_POSTGRESQL_PAYLOAD} ->> '{name}'"

    task_history = (
        "workspace",
        # The database may evaluate a query's condition on `n` before the view's own, on subjects that are no task.
        f"CASE WHEN {IS_TASK_EVENT.text} THEN CAST(substr(subject, 3) AS bigint) END AS n",
        "ms",
        "seq",
        "type",
        f"coalesce({field('status')}, '') AS status",
        f"coalesce({field('assignedTo')}, '') AS assigned_to",
        f"coalesce(CAST({field('epoch')} AS bigint), 0) AS epoch",
        f"coalesce(CAST({field('attempts')} AS integer), 0) AS attempts",
        "actor",
        "at_ms",
        f"coalesce(nullif({field('reason')}, ''), {field('dependencyStatus')}, '') AS reason",
    )
    hook_decisions = (
        "workspace",
        "ms",
        "seq",
        f"{field('tool')} AS tool",
        f"{field('decision')} AS decision",
        f"{field('ruleId')} AS rule_id",
        f"{field('severity')} AS severity",
        f"{field('reason')} AS reason",
        f"{field('agent')} AS agent",
        f"{field('sessionId')} AS session_id",
        "actor AS instance_id",
        "at_ms",
    )
    views = (
        ("task_history", task_history, IS_TASK_EVENT.text),
        ("hook_decisions", hook_decisions, "type = 'hook.decided'"),
    )
    return {
        name: f"CREATE VIEW {name} AS SELECT {', '.join(columns)} FROM events WHERE {condition} AND NOT lost"  # noqa: S608
        for name, columns, condition in views
    }
