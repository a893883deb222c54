"""The pages of the screen: what the sessions do, the open tasks, and the halts."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from textwrap import shorten
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.base.machine.workspace import shorten_workspaces, without_hash
from claudebench.cli.caller import current_user_name
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import join_names

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.base.identity import Identity
    from claudebench.cli.client import TerminalClient

NOT_GUARDED = "not guarded"
HAS_QUESTION = "has a question for you"
WORKSPACES_READ = 10  # each takes two calls
TASKS_READ = 50
ALERTS_PER_KIND_MAX = 3  # for destructive calls, and for tasks with a question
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
    notes: list[str] = field(default_factory=list)  # shown below the hints, if there is room


class StatusLines(NamedTuple):
    """The lines that every page shows. Alerts need the user, and notes only inform."""

    alerts: list[str]
    notes: list[str]


def read_identity(client: TerminalClient) -> Identity:
    """Return the role and member name of the user at the terminal."""
    from claudebench.base.identity import Identity

    member = client.call("member.get_own")["member"]
    # Queries are sent with the member's agent token, so the user's own role must come from the member list.
    members = client.call("member.list")["members"] if member else []
    roles = {entry["name"]: entry["role"] for entry in members}
    return Identity(roles.get(member, "operator"), member)


def read_sessions(client: TerminalClient) -> ScreenPage:
    """Return the page of running sessions. The user's own terminal sessions appear only while they hold a task."""
    all_sessions = client.call("session.list", allWorkspaces=True)["sessions"]
    running = (session for session in all_sessions if session["state"] != "ended")
    sessions = [session for session in running if session["agent"] != current_user_name() or "task" in session]
    questions = client.call("approval.list", allWorkspaces=True)["questions"]
    own_member = read_identity(client).member if questions else ""
    own_questions = [question for question in questions if question.get("member", "") == own_member]
    asking = {(question["workspace"], question["instanceId"]) for question in own_questions}
    names = short_names(client, sessions)
    rows = []
    for session in sessions:
        has_question = (session["workspace"], session["instanceId"]) in asking
        rows.append(_session_row(session, names[session["workspace"]], has_question=has_question))
    # Suggest a next step if no agent is running, none has a task, or one is not guarded.
    hints: list[str] = []
    if not sessions:
        hints += OPEN_AGENT if _read_open_tasks(client) else FIRST_STEPS
    elif not any(session.get("task") for session in sessions):
        hints += TASKS_WAIT if _read_open_tasks(client) else NO_TASKS
    if not all(session["guarded"] for session in sessions):
        hints += UNGUARDED
    return ScreenPage(("session", "workspace", "task", "activity"), rows, hints, _describe_deadlocks(sessions))


def _describe_deadlocks(sessions: Iterable[dict[str, Any]]) -> list[str]:
    """Return a line for each cycle of sessions that wait for each other's files.

    The server sets `deadlock` on only one session of a cycle: the one that began to wait last, and must give way. So no
    cycle appears twice. The field lists the cycle's files with their holders, starting with that session's file. The
    line ends with the command that releases this file, which breaks the cycle.
    """
    lines = []
    for session in sessions:
        if files := session.get("deadlock"):
            holders = join_names(sorted(file["holder"] for file in files))
            first = files[0]
            lines.append(
                f"{holders} wait for each other's files; unless {first['holder']} hands its file over: "
                f"claudebench agent lease release {shlex.quote(first['absolutePath'])}"
            )
    return lines


def _session_row(session: dict[str, Any], workspace: str, *, has_question: bool) -> tuple[str, ...]:
    """Return a session's cells: its name, its workspace, its task and todo progress (`plan`), and its activity."""
    task = session.get("task")
    if session["guarded"]:
        activity = f"{describe_activity(session)}, {format_duration(session['activeMs'])}"
    else:
        activity = NOT_GUARDED  # without hooks, its activity is unknown
    if has_question:
        activity = f"{HAS_QUESTION}: {activity}"
    work = [_describe_task(session)] if task else []
    if "plan" in session:
        work.append(f"({session['plan']})")
    return name_agent(session), workspace, " ".join(work) or "-", activity


def name_agent(session: dict[str, Any]) -> str:
    """Return a session's name. On a shared server, add its user and machine: `claude-1 (ada on laptop)`."""
    owner = " on ".join(session[key] for key in ("person", "machine") if key in session)
    return f"{session['instanceId']} ({owner})" if owner else str(session["instanceId"])


def describe_activity(session: dict[str, Any]) -> str:
    """Return what a session is doing, reworded to address the user."""
    return str(session["activity"]).replace("waiting for the user", "waiting for you")


def _describe_task(holder: dict[str, Any]) -> str:
    """Return the id and text of the task in a session or a lease, or `-` without one."""
    task = holder.get("task")
    return f"{task['id']} {task['text']}" if task else "-"


def read_tasks(client: TerminalClient) -> ScreenPage:
    """Return the page of open tasks. The last column shows who has a task, or else its state."""
    tasks = _read_open_tasks(client)
    names = short_names(client, tasks)
    rows = [
        (task["id"], names[task["workspace"]], task["text"], task.get("assignedTo") or _state(task)) for task in tasks
    ]
    return ScreenPage(("task", "workspace", "text", "assigned to"), rows, [] if rows else [*NO_TASKS])


def _state(task: dict[str, Any]) -> str:
    return "asks you" if "question" in task else str(task["status"])


def read_files(client: TerminalClient) -> ScreenPage:
    """Return the page of leased files: those that one agent is changing, and others therefore cannot."""
    leases = client.call("lease.list", allWorkspaces=True)["leases"]
    names = short_names(client, leases)
    rows = [
        (
            lease["path"],
            names[lease["workspace"]],
            lease["instanceId"],
            _describe_task(lease),
            format_duration(lease["sinceMs"]),
        )
        for lease in leases
    ]
    return ScreenPage(
        ("file", "workspace", "held by", "task", "since"), rows, FILES.split("\n") if rows else [NO_FILES]
    )


def read_denied(client: TerminalClient) -> ScreenPage:
    """Return the page of tool calls that the guard has denied recently."""
    calls = client.call("session.list_denied")["calls"]
    names = short_names(client, calls)
    rows = [
        (call["instanceId"], names[call["workspace"]], f"{format_duration(call['agoMs'])} ago", call["call"])
        for call in calls
    ]
    return ScreenPage(("session", "workspace", "time", "call"), rows, [EXPLAIN] if rows else [NONE_DENIED])


def _read_open_tasks(client: TerminalClient) -> list[dict[str, Any]]:
    """Return the open tasks of the most recently changed workspaces: first those in progress, then pending ones.

    The client stays in the last workspace that was read.
    """
    tasks = []
    for workspace in client.call("workspace.list")["workspaces"][:WORKSPACES_READ]:
        client.select_workspace(workspace)
        for status in ("in_progress", "pending"):
            page = client.call("task.list", status=status, limit=TASKS_READ, orderBy="priority")
            tasks += [{"workspace": workspace, **task} for task in page["tasks"]]
    return sorted(tasks, key=lambda task: task["status"] != "in_progress")


def short_names(client: TerminalClient, records: Sequence[dict[str, Any]]) -> dict[str, str]:
    """Map the workspace of each record, such as a session or task, to the shortest name that `--workspace` accepts."""
    known_workspaces = client.call("workspace.list")["workspaces"] if records else ()
    return shorten_workspaces((*known_workspaces, *(record["workspace"] for record in records)))


def read_pauses(client: TerminalClient) -> list[dict[str, str]]:
    """Return the paused workers of all workspaces."""
    return list(client.call("problem.list", allWorkspaces=True, limit=1)["pauses"])


def read_status_lines(client: TerminalClient) -> StatusLines:
    """Return the lines on lost work, halts, gaps in protection, paused workers, questions, and waiting changes."""
    problems = client.call("problem.list", allWorkspaces=True, limit=ALERTS_PER_KIND_MAX)
    own_member = read_identity(client).member if problems["asking"] else ""
    asking_tasks = [task for task in problems["asking"][:ALERTS_PER_KIND_MAX] if task.get("member", "") == own_member]
    alerts = []
    if loss := problems.get("loss"):
        alerts.append(loss)
    alerts += map(_describe_destruction, problems.get("destroyed", [])[:ALERTS_PER_KIND_MAX])
    alerts += map(describe_halt, client.call("agent.list_halts")["halts"])
    gaps = describe_unprotected(client, problems)
    alerts += gaps.alerts
    alerts += map(_describe_pause, problems["pauses"])
    alerts += map(_describe_task_question, asking_tasks)
    return StatusLines(alerts + describe_reviews(client, problems), gaps.notes)


def describe_unprotected(client: TerminalClient, problems: dict[str, Any]) -> StatusLines:
    """Return where undo or a budget does not work for the user's agents, from a reply of `problem.list`."""
    lines = StatusLines(alerts=[], notes=[])
    if not problems.get("unprotected"):
        return lines
    import msgspec

    from claudebench.core.protection import ProtectionGap

    identity = read_identity(client)
    for gap in msgspec.convert(problems["unprotected"], list[ProtectionGap]):
        if gap.concerns(identity):
            kind = lines.notes if gap.is_expected else lines.alerts
            kind.append(gap.describe())
    return StatusLines(_keep_first(lines.alerts), _keep_first(lines.notes))


def _keep_first(lines: list[str]) -> list[str]:
    hidden = len(lines) - ALERTS_PER_KIND_MAX
    if hidden <= 1:  # the count would take a line too
        return lines
    return [*lines[:ALERTS_PER_KIND_MAX], f"and {hidden} more; to see all: claudebench open"]


def describe_reviews(client: TerminalClient, problems: dict[str, Any]) -> list[str]:
    """Return a line for the first workspaces in which changes wait for the user, from a reply of `problem.list`."""
    if not problems.get("changeGroups"):
        return []
    import msgspec

    from claudebench.work.review import waiting

    all_groups = msgspec.convert(problems["changeGroups"], list[waiting.ChangeGroup])
    lines = []
    for workspace, groups in waiting.waiting_by_workspace(all_groups, read_identity(client).member).items():
        clause = waiting.describe_waiting(waiting.count_waiting(groups))
        lines.append(f"{clause} in {without_hash(workspace)}; type there: {waiting.REVIEW_COMMAND}")
    return lines[:ALERTS_PER_KIND_MAX]


def _describe_destruction(destruction: dict[str, Any]) -> str:
    """Return the alert for a tool call that destroyed work, with the command that undoes it."""
    verb = "destroyed" if destruction.get("isCertain", True) else "may have destroyed"
    loss = f"{destruction['instanceId']} {verb} {destruction['what']}"
    age = f"{format_duration(destruction['ageMs'])} ago"
    command = f"claudebench undo {destruction['call']}"
    sentences = {
        "all": f"{loss} {age}; to undo it: {command}",
        "part": f"{loss}, {age}; to restore the rest: {command}",
        "nothing": f"{loss}, {age}",
    }
    return f"{sentences[destruction.get('restorable', 'all')]}; to dismiss it: claudebench open"


def _describe_pause(pause: dict[str, Any]) -> str:
    return f"{pause['instanceId']}: {pause['reason']}; to try now: claudebench resume"


def _describe_task_question(task: dict[str, Any]) -> str:
    task_id = task["id"]
    option = f"--workspace {task['workspace']}"
    if task["question"]["kind"] == "taken over":
        return f"{task_id} is taken over; to continue in its repository: claudebench task takeover {task_id}"
    if task["question"]["kind"] == "outsider":
        return f"{task_id} is an outsider's issue; to read it in its repository: claudebench review allow {task_id}"
    if task["question"]["kind"] == "budget":
        return f"{task_id} has used up its budget; to continue: claudebench budget raise {task_id} {option}"
    text = shorten(task["question"]["text"], QUESTION_CHARACTERS, placeholder=" …")
    return f"{task_id} asks you: {text}; to answer: claudebench task answer {task_id} TEXT {option}"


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
