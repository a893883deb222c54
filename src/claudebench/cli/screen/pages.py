"""The pages of the screen: what the sessions do, the open tasks, and the halts."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from textwrap import shorten
from typing import TYPE_CHECKING, Any

from claudebench.cli.caller import person_name
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import join_names
from claudebench.machine.workspace import shorten_workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.cli.client import TerminalClient
    from claudebench.identity import Identity

NOT_GUARDED = "not guarded"
HAS_QUESTION = "has a question for you"
WORKSPACES_READ = 10  # each takes two calls
TASKS_READ = 50
QUESTIONS_SHOWN = 3
QUESTION_CHARACTERS = 120
FIRST_STEPS = (
    "No agent is running.",
    "",
    "  claudebench init                       connect the agents of this machine, once",
    '  claudebench task create "Fix login"    add a task, in the directory of a repository',
    "  claudebench work                       let an agent do the tasks there",
    "",
    'Or open an agent there, and write: "take the next task".',
    "For the tasks of Python workers, type: claudebench task list",
)
OPEN_AGENT = (
    "No agent is running, and tasks are waiting.",
    "To have them done, type in the repository: claudebench work",
    'Or open an agent there, and write: "take the next task".',
    "To see why a task waits: claudebench task why ID --workspace NAME",
)
NO_TASKS = (
    "There are no open tasks. Add one in the directory of a repository:",
    '  claudebench task create "Fix login"',
)
TASKS_WAIT = ('Tasks are waiting. Write to an agent: "take the next task"',)
UNGUARDED = ("Sessions that are not guarded run every command. To find the reason:", "  claudebench doctor")
NO_FILES = "No agent is changing a file."
FILES = (
    "Other agents cannot change these files now. To release one:\n"
    "  claudebench agent lease release FILE --workspace NAME"
)
NONE_DENIED = "The guard has denied no call in the last seven days."
EXPLAIN = "To see the reason: claudebench guard explain 'COMMAND'"


@dataclass(frozen=True, slots=True)
class ScreenPage:
    """A table, and lines of text that state what the user can do next. Alerts are shown above the table."""

    columns: tuple[str, ...]
    rows: Sequence[tuple[str, ...]]
    hints: list[str] = field(default_factory=list)
    alerts: list[str] = field(default_factory=list)


def read_identity(client: TerminalClient) -> Identity:
    """Return the rights of the person at the terminal, whose queries carry the token of their agents."""
    from claudebench.identity import Identity

    member = client.call("member.get_own")["member"]
    roles = {each["name"]: each["role"] for each in client.call("member.list")["members"]} if member else {}
    return Identity(roles.get(member, "operator"), member)


def read_sessions(client: TerminalClient) -> ScreenPage:
    """Return the page of the running sessions, without those of the user in a terminal that have no task."""
    found = client.call("session.list", allWorkspaces=True)["sessions"]
    running = (each for each in found if each["state"] != "ended")
    sessions = [each for each in running if each["agent"] != person_name() or "task" in each]
    questions = client.call("approval.list", allWorkspaces=True)["questions"]
    own = read_identity(client).member if questions else ""
    asking = {(each["workspace"], each["instanceId"]) for each in questions if each.get("member", "") == own}
    names = short_names(client, sessions)
    rows = [
        _session_row(each, names[each["workspace"]], has_question=(each["workspace"], each["instanceId"]) in asking)
        for each in sessions
    ]
    hints: list[str] = []
    if not sessions:
        hints += OPEN_AGENT if _read_open_tasks(client) else FIRST_STEPS
    elif not any(each.get("task") for each in sessions):
        hints += TASKS_WAIT if _read_open_tasks(client) else NO_TASKS
    if not all(each["guarded"] for each in sessions):
        hints += UNGUARDED
    return ScreenPage(("session", "workspace", "task", "activity"), rows, hints, _describe_deadlocks(sessions))


def _describe_deadlocks(sessions: Iterable[dict[str, Any]]) -> list[str]:
    """Return a line for each circle of sessions that wait for each other's files."""
    return [
        f"{join_names(sorted(each['holder'] for each in files))} wait for each other's files; unless "
        f"{files[0]['holder']} hands its file over: "
        f"claudebench agent lease release {shlex.quote(files[0]['absolutePath'])}"
        for session in sessions
        if (files := session.get("deadlock"))
    ]


def _session_row(session: dict[str, Any], workspace: str, *, has_question: bool) -> tuple[str, ...]:
    task = session.get("task")
    # Without hooks, its activity is unknown.
    activity = (
        f"{describe_activity(session)}, {format_duration(session['activeMs'])}" if session["guarded"] else NOT_GUARDED
    )
    if has_question:
        activity = f"{HAS_QUESTION}: {activity}"
    work = [_describe_task(session)] if task else []
    work += [f"({session['plan']})"] if "plan" in session else []
    return name_agent(session), workspace, " ".join(work) or "-", activity


def name_agent(session: dict[str, Any]) -> str:
    """Return the name of a session, on a shared server with its person and machine."""
    whose = " on ".join(session[each] for each in ("person", "machine") if each in session)
    return f"{session['instanceId']} ({whose})" if whose else str(session["instanceId"])


def describe_activity(session: dict[str, Any]) -> str:
    return str(session["activity"]).replace("waiting for the user", "waiting for you")


def _describe_task(holder: dict[str, Any]) -> str:
    task = holder.get("task")
    return f"{task['id']} {task['text']}" if task else "-"


def read_tasks(client: TerminalClient) -> ScreenPage:
    tasks = _read_open_tasks(client)
    names = short_names(client, tasks)
    rows = [
        (each["id"], names[each["workspace"]], each["text"], each.get("assignedTo") or _state(each)) for each in tasks
    ]
    return ScreenPage(("task", "workspace", "text", "assigned to"), rows, [] if rows else [*NO_TASKS])


def _state(task: dict[str, Any]) -> str:
    return "asks you" if "question" in task else str(task["status"])


def read_files(client: TerminalClient) -> ScreenPage:
    leases = client.call("lease.list", allWorkspaces=True)["leases"]
    names = short_names(client, leases)
    rows = [
        (
            each["path"],
            names[each["workspace"]],
            each["instanceId"],
            _describe_task(each),
            format_duration(each["sinceMs"]),
        )
        for each in leases
    ]
    return ScreenPage(
        ("file", "workspace", "held by", "task", "since"), rows, FILES.split("\n") if rows else [NO_FILES]
    )


def read_denied(client: TerminalClient) -> ScreenPage:
    calls = client.call("session.list_denied")["calls"]
    names = short_names(client, calls)
    rows = [
        (each["instanceId"], names[each["workspace"]], f"{format_duration(each['agoMs'])} ago", each["call"])
        for each in calls
    ]
    return ScreenPage(("session", "workspace", "time", "call"), rows, [EXPLAIN] if rows else [NONE_DENIED])


def _read_open_tasks(client: TerminalClient) -> list[dict[str, Any]]:
    """Return the tasks in progress and those that wait, of the workspaces that changed last."""
    found = []
    for workspace in client.call("workspace.list")["workspaces"][:WORKSPACES_READ]:
        client.select_workspace(workspace)
        for status in ("in_progress", "pending"):
            page = client.call("task.list", status=status, limit=TASKS_READ, orderBy="priority")
            found += [{"workspace": workspace, **each} for each in page["tasks"]]
    return sorted(found, key=lambda each: each["status"] != "in_progress")


def short_names(client: TerminalClient, items: Sequence[dict[str, Any]]) -> dict[str, str]:
    """Return for the workspace of each item the shortest name that `--workspace` accepts."""
    others = client.call("workspace.list")["workspaces"] if items else ()
    return shorten_workspaces((*others, *(each["workspace"] for each in items)))


def read_pauses(client: TerminalClient) -> list[dict[str, str]]:
    """Return the paused workers of all workspaces."""
    return list(client.call("problem.list", allWorkspaces=True, limit=1)["pauses"])


def read_alerts(client: TerminalClient) -> list[str]:
    """Return one line about a loss, each halt and paused worker, the first questions and destructive calls."""
    found = client.call("problem.list", allWorkspaces=True, limit=QUESTIONS_SHOWN)
    own = read_identity(client).member if found["asking"] else ""
    pauses = (f"{each['instanceId']}: {each['reason']}; to try now: claudebench resume" for each in found["pauses"])
    questions = (
        f"{each['id']} has used up its budget; to go on: claudebench budget raise {each['id']}"
        f" --workspace {each['workspace']}"
        if each["question"]["kind"] == "budget"
        else f"{each['id']} asks you: {shorten(each['question']['text'], QUESTION_CHARACTERS, placeholder=' …')}; "
        f"to answer: claudebench task answer {each['id']} TEXT --workspace {each['workspace']}"
        for each in found["asking"][:QUESTIONS_SHOWN]
        if each.get("member", "") == own
    )
    destroyed = (
        f"{each['instanceId']} destroyed {each['what']} {format_duration(each['ageMs'])} ago; "
        f"to undo it: claudebench undo {each['call']}; to dismiss it: claudebench open"
        for each in found.get("destroyed", [])[:QUESTIONS_SHOWN]
    )
    halts = map(describe_halt, client.call("agent.list_halts")["halts"])
    return [*filter(None, [found.get("loss")]), *destroyed, *halts, *pauses, *questions]


def describe_halt(halt: dict[str, Any]) -> str:
    """Return one line about a halt and how to end it."""
    agents = halted_agents(halt["workspace"])
    since = format_duration(halt["ageMs"])
    end = resume_command(halt["workspace"])
    by = f" by {halt['by']}" if "by" in halt else ""
    if member := halt.get("member"):
        agents = f"the agents of {member}"
        by = ""
        end = f"{end} --member {member}"
    return f"{agents} have been halted{by} for {since}: {halt['reason']}; to end this: {end}"


def halted_agents(workspace: str) -> str:
    return f"the agents of {workspace}" if workspace else "all agents"


def resume_command(workspace: str) -> str:
    return f"claudebench resume --workspace {workspace}" if workspace else "claudebench resume"
