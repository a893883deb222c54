"""The pages of the screen: what the sessions do, the open tasks, and the halts."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field
from textwrap import shorten
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.workspace import shorten_workspaces, without_hash
from claudebench.cli.caller import current_user_name
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import join_names

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.base.identity import Identity
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import (
        AskingTask,
        DestroyedWork,
        HaltInfo,
        Instance,
        PathLease,
        Problems,
        SessionInfo,
        Task,
        WorkerPause,
    )

NOT_GUARDED = "not guarded"
HAS_QUESTION = "has a question for you"
WORKSPACES_READ = 10  # each takes two calls
TASKS_READ = 50
ASKING_READ = 100  # the most that `problem.list` returns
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
    "To have them done, type in the repository: {work}",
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
    alarming_rows: list[int] = field(default_factory=list)  # the indexes of the rows whose last cell is highlighted


class StatusLines(NamedTuple):
    """The lines that every page shows. Alerts need the user, and notes only inform."""

    alerts: list[str]
    notes: list[str]


def read_identity(client: TerminalClient) -> Identity:
    """Return the role and member name of the user at the terminal."""
    from claudebench.base.identity import Identity

    member = client.member.get_own().member
    # Queries are sent with the member's agent token, so the user's own role must come from the member list.
    members = client.member.list().members if member else []
    roles = {entry.name: entry.role for entry in members}
    return Identity(roles.get(member, "operator"), member)


def read_sessions(client: TerminalClient) -> ScreenPage:
    """Return the page of running sessions. The user's own terminal sessions appear only while they hold a task."""
    from claudebench.base.settings import load
    from claudebench.work.background_runs import list_runs, recall_work_command

    all_sessions = client.session.list(all_workspaces=True).sessions
    running = (session for session in all_sessions if session.state != "ended")
    sessions = [session for session in running if session.agent != current_user_name() or session.task]
    questions = client.approval.list(all_workspaces=True).questions
    own_member = read_identity(client).member if questions else ""
    own_questions = [question for question in questions if (question.member or "") == own_member]
    asking = {(question.workspace, question.instance_id) for question in own_questions}
    names = short_names(client, [session.workspace for session in sessions])
    rows: list[tuple[str, ...]] = []
    alarming_rows = []
    for session in sessions:
        has_question = (session.workspace, session.instance_id) in asking
        if not session.guarded and not has_question:
            alarming_rows.append(len(rows))
        rows.append(_session_row(session, names[session.workspace], has_question=has_question))
    # Unless a background run takes the tasks, suggest a next step if no agent is running,
    # none has a task, or one is not guarded.
    hints: list[str] = []
    runs = list_runs(load().data_dir)
    if live_runs := [run for run in runs if not run.has_ended]:
        hints += [run.describe() for run in live_runs]
    elif not sessions:
        steps = OPEN_AGENT if _read_open_tasks(client) else FIRST_STEPS
        hints += [step.format(work=recall_work_command()) for step in steps]
    elif not any(session.task for session in sessions):
        hints += TASKS_WAIT if _read_open_tasks(client) else NO_TASKS
    if not all(session.guarded for session in sessions):
        hints += UNGUARDED
    columns = ("session", "workspace", "task", "activity")
    alerts = [run.describe() for run in runs if run.was_cut_short] + _describe_deadlocks(sessions)
    return ScreenPage(columns, rows, hints, alerts, alarming_rows=alarming_rows)


def _describe_deadlocks(sessions: Iterable[SessionInfo]) -> list[str]:
    """Return a line for each cycle of sessions that wait for each other's files.

    The server sets `deadlock` on only one session of a cycle: the one that began to wait last, and must give way. So no
    cycle appears twice. The field lists the cycle's files with their holders, starting with that session's file. The
    line ends with the command that releases this file, which breaks the cycle.
    """
    lines = []
    for session in sessions:
        if files := session.deadlock:
            holders = join_names(sorted(file.holder for file in files))
            first = files[0]
            lines.append(
                f"{holders} wait for each other's files; unless {first.holder} hands its file over: "
                f"claudebench agent lease release {shlex.quote(first.absolute_path)}"
            )
    return lines


def _session_row(session: SessionInfo, workspace: str, *, has_question: bool) -> tuple[str, ...]:
    """Return a session's cells: its name, its workspace, its task and todo progress (`plan`), and its activity."""
    task = session.task
    activity = f"{describe_activity(session)}, {format_duration(session.active_ms)}"
    if not session.guarded:
        activity = NOT_GUARDED  # without hooks, its activity is unknown
    if has_question:
        activity = f"{HAS_QUESTION}: {activity}"
    work = [_describe_task(session)] if task else []
    if session.plan:
        work.append(f"({session.plan})")
    return name_instance(session), workspace, " ".join(work) or "-", activity


def name_instance(session: SessionInfo | Instance) -> str:
    """Return an instance's name. On a shared server, add its user and machine: `claude-1 (ada on laptop)`."""
    owner = " on ".join(filter(None, (session.person, session.machine)))
    return f"{session.instance_id} ({owner})" if owner else session.instance_id


def describe_activity(session: SessionInfo) -> str:
    """Return what a session is doing, reworded to address the user."""
    has_sent_hook = session.activity != session.state  # before that, the activity only repeats the state
    return "waiting for you" if session.state == "idle" and has_sent_hook else session.activity


def _describe_task(holder: SessionInfo | PathLease) -> str:
    """Return the id and text of the task in a session or a lease, or `-` without one."""
    task = holder.task
    return f"{task.id} {task.text}" if task else "-"


def read_tasks(client: TerminalClient) -> ScreenPage:
    """Return the page of open tasks. The last column shows who has a task, or else its state."""
    tasks = _read_open_tasks(client)
    names = short_names(client, [workspace for workspace, _ in tasks])
    questions = _read_question_words(client) if any(task.question for _, task in tasks) else {}
    rows = []
    for workspace, task in tasks:
        state = task.assigned_to or questions.get((workspace, task.id), task.status)
        rows.append((task.id, names[workspace], task.text, state))
    return ScreenPage(("task", "workspace", "text", "assigned to"), rows, [] if rows else [*NO_TASKS])


def _read_question_words(client: TerminalClient) -> dict[tuple[str, str], str]:
    """Return the status of each task that waits for the user, by workspace and id."""
    from claudebench.work.review.status import ChangeStatus

    asking = read_problems(client, limit=ASKING_READ).asking
    return {(task.workspace, task.id): ChangeStatus(task.status).words for task in asking}


def read_files(client: TerminalClient) -> ScreenPage:
    """Return the page of leased files: those that one agent is changing, and others therefore cannot."""
    leases = client.lease.list(all_workspaces=True).leases
    names = short_names(client, [lease.workspace for lease in leases])
    rows = [
        (
            lease.path,
            names[lease.workspace],
            lease.instance_id,
            _describe_task(lease),
            format_duration(lease.since_ms),
        )
        for lease in leases
    ]
    return ScreenPage(
        ("file", "workspace", "held by", "task", "since"), rows, FILES.split("\n") if rows else [NO_FILES]
    )


def read_denied(client: TerminalClient) -> ScreenPage:
    """Return the page of tool calls that the guard has denied recently."""
    calls = client.session.list_denied().calls
    names = short_names(client, [call.workspace for call in calls])
    rows = [
        (call.instance_id, names[call.workspace], f"{format_duration(call.ago_ms)} ago", call.call) for call in calls
    ]
    return ScreenPage(("session", "workspace", "time", "call"), rows, [EXPLAIN] if rows else [NONE_DENIED])


def _read_open_tasks(client: TerminalClient) -> list[tuple[str, Task]]:
    """Return the open tasks of the most recently changed workspaces, each with its workspace, running ones first.

    The client stays in the last workspace that was read.
    """
    tasks = []
    for workspace in client.workspaces.list().workspaces[:WORKSPACES_READ]:
        client.select_workspace(workspace)
        for status in ("in_progress", "pending"):
            page = client.task.list(status=status, limit=TASKS_READ, order_by="priority")
            tasks += [(workspace, task) for task in page.tasks]
    return sorted(tasks, key=lambda entry: entry[1].status != "in_progress")


def short_names(client: TerminalClient, workspaces: Sequence[str]) -> dict[str, str]:
    """Map each workspace to the shortest name that `--workspace` accepts."""
    known_workspaces = client.workspaces.list().workspaces if workspaces else ()
    return shorten_workspaces((*known_workspaces, *workspaces))


def read_problems(client: TerminalClient, *, limit: int) -> Problems:
    """Return what needs the user in all workspaces."""
    from msgspec import ValidationError, convert, structs

    reply = client.fetch(lambda server: server.problem.list(all_workspaces=True, limit=limit))
    problems = {}
    for kind in structs.fields(reply.result_type):
        try:
            problems[kind.name] = convert(reply.json[kind.encode_name], kind.type)
        except (KeyError, ValidationError):
            # A server from before an update lacks kinds and fields, and the user must still see its status.
            problems[kind.name] = "" if kind.type is str else []
    return reply.result_type(**problems)


def read_status_lines(client: TerminalClient) -> StatusLines:
    """Return the lines on lost work, halts, gaps in protection, paused workers, questions, and waiting changes."""
    problems = read_problems(client, limit=ALERTS_PER_KIND_MAX)
    alerts = []
    if loss := problems.loss:
        alerts.append(loss)
    alerts += map(_describe_destruction, problems.destroyed[:ALERTS_PER_KIND_MAX])
    alerts += map(describe_halt, client.agent.list_halts().halts)
    gaps = describe_unprotected(client, problems)
    alerts += gaps.alerts
    alerts += map(describe_pause, problems.pauses)
    alerts += describe_task_questions(client, problems)
    return StatusLines(alerts + describe_reviews(client, problems), gaps.notes)


def describe_unprotected(client: TerminalClient, problems: Problems) -> StatusLines:
    """Return where undo or a budget does not work for the user's agents."""
    lines = StatusLines(alerts=[], notes=[])
    if not problems.unprotected:
        return lines
    from msgspec import convert

    from claudebench.core.protection import ProtectionGap

    identity = read_identity(client)
    for gap in convert(problems.unprotected, list[ProtectionGap], from_attributes=True):
        if gap.concerns(identity):
            kind = lines.notes if gap.is_expected else lines.alerts
            kind.append(gap.describe())
    return StatusLines(_keep_first(lines.alerts), _keep_first(lines.notes))


def _keep_first(lines: list[str]) -> list[str]:
    hidden = len(lines) - ALERTS_PER_KIND_MAX
    if hidden <= 1:  # the count would take a line too
        return lines
    return [*lines[:ALERTS_PER_KIND_MAX], f"and {hidden} more; to see all: claudebench open"]


def describe_reviews(client: TerminalClient, problems: Problems) -> list[str]:
    """Return a line for the first workspaces in which changes wait for the user."""
    if not problems.change_groups:
        return []
    from msgspec import convert

    from claudebench.work.review import waiting

    all_groups = convert(problems.change_groups, list[waiting.ChangeGroup], from_attributes=True)
    lines = []
    for workspace, groups in waiting.waiting_by_workspace(all_groups, read_identity(client).member).items():
        clause = waiting.describe_waiting(waiting.count_waiting(groups))
        lines.append(f"{clause} in {without_hash(workspace)}; type there: {waiting.REVIEW_COMMAND}")
    return lines[:ALERTS_PER_KIND_MAX]


def _describe_destruction(destruction: DestroyedWork) -> str:
    """Return the alert for a tool call that destroyed work, with the command that undoes it."""
    verb = "destroyed" if destruction.is_certain else "may have destroyed"
    loss = f"{destruction.instance_id} {verb} {destruction.what}"
    age = f"{format_duration(destruction.age_ms)} ago"
    command = f"claudebench undo {destruction.call}"
    sentences = {
        "all": f"{loss} {age}; to undo it: {command}",
        "part": f"{loss}, {age}; to restore the rest: {command}",
        "nothing": f"{loss}, {age}",
    }
    return f"{sentences[destruction.restorable]}; to dismiss it: claudebench open"


def describe_pause(pause: WorkerPause) -> str:
    """Return why a worker is paused, and the command that ends the pause."""
    return f"{pause.instance_id}: {pause.reason}; to try now: claudebench resume"


def describe_task_questions(client: TerminalClient, problems: Problems) -> list[str]:
    """Return a line for the first tasks that wait for the user's answer."""
    own_member = read_identity(client).member if problems.asking else ""
    own_tasks = [task for task in problems.asking if task.member == own_member]
    return [_describe_task_question(task) for task in own_tasks[:ALERTS_PER_KIND_MAX]]


def _describe_task_question(task: AskingTask) -> str:
    from claudebench.work.review.status import ChangeStatus, choose_taking_command

    task_id = task.id
    option = f"--workspace {task.workspace}"
    if task.question.kind == "taken over":
        return f"{task_id} is taken over; to continue in its repository: claudebench task takeover {task_id}"
    if task.question.kind == "outsider":
        return f"{task_id} is an outsider's issue; to read it in its repository: claudebench review allow {task_id}"
    if task.question.kind == "budget":
        return f"{task_id} has used up its budget; to continue: claudebench budget raise {task_id} {option}"
    text = shorten(task.question.text, QUESTION_CHARACTERS, placeholder=" …").removesuffix(".")
    status = ChangeStatus(task.status)
    if status is ChangeStatus.STOPPED:
        return f"{task_id} is {status.words}: {text}; to read it in its repository: claudebench review {task_id}"
    if status.is_unfinished:
        taking = choose_taking_command(has_work=bool(task.has_work)).format(id=task_id)
        return (
            f"{task_id} {status.words}: {text}; to continue: claudebench task answer {task_id} TEXT {option}; "
            f"to take it as it is: claudebench {taking} {option}"
        )
    line = f"{task_id} {status.words}: {text}; to answer: claudebench task answer {task_id} TEXT {option}"
    if status is ChangeStatus.NO_CHANGE:
        line += f"; to close it as done: claudebench task answer {task_id} --accept {option}"
    return line


def describe_halt(halt: HaltInfo) -> str:
    """Return one line about a halt and how to end it."""
    agents = halted_agents(halt.workspace)
    since = format_duration(halt.age_ms)
    end = resume_command(halt.workspace)
    by = f" by {halt.by}" if halt.by else ""
    if member := halt.member:
        agents = f"the agents of {member}"
        by = ""
        end = f"{end} --member {member}"
    return f"{agents} have been halted{by} for {since}: {halt.reason}; to end this: {end}"


def halted_agents(workspace: str) -> str:
    return f"the agents of {workspace}" if workspace else "all agents"


def resume_command(workspace: str) -> str:
    return f"claudebench resume --workspace {workspace}" if workspace else "claudebench resume"
