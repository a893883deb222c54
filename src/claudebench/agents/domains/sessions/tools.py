"""The tools with which agents work from one task list, and `session.send_message` for people.

An agent never sees an epoch, a worker id or a lease: its session is the instance of the request, and the scripts check
that this session has the task. The docstrings are what the models read, and what clients search.
"""

from __future__ import annotations

import dataclasses
import re
from typing import TYPE_CHECKING

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.agents.domains.sessions import tool_model
from claudebench.agents.domains.sessions.checked_work import WorkInspector
from claudebench.agents.domains.sessions.reports import RunReports
from claudebench.agents.domains.sessions.store import SessionStore
from claudebench.agents.domains.sessions.task_store import (
    NoFreeTask,
    SessionTaskStore,
    Takers,
    comments_for,
    earlier_work,
    join_lines,
)
from claudebench.agents.protocol.instructions import NO_TASKS, without_headings
from claudebench.base.identity import member_of
from claudebench.base.secrets.redaction import masked
from claudebench.core.cluster.halts import Halts
from claudebench.core.domains.tasks.model import check_order, describe_outlook, task_number
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import DEFAULT_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.loop_detection import LoopDetector
from claudebench.errors import (
    Conflict,
    InvalidParams,
    LimitReached,
    NotFound,
    Stale,
    Unauthorized,
    count_noun,
    join_names,
    quote_name,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.domains.sessions.task_store import WrittenText
    from claudebench.client.generated.types import ChangeGroup, PathLease
    from claudebench.core.domains.tasks.model import Task
    from claudebench.core.store.origin import Origin

_AGENT_NAME = re.compile(r"([a-z0-9-]+/)?[a-z][a-z0-9-]*-\d+(\.\d+)?")
TRANSPORTS = DEFAULT_TRANSPORTS | {"mcp"}
SHOWN_MAX = 20  # tasks with one status, and agents that are changing files
FILES_MAX = 5  # of an agent
SHOWN_CHARACTERS = 120
NO_SESSION = (
    "the agent session of this call is unknown. Run `claudebench init`, then start the agent again. "
    "A script can register an instance and send its id as `metadata.instanceId`"
)
FINISH_HINT = "Do the work, then call finish_task."
REPEATED_HINT = (
    "You had this task already. If you cannot continue with it, call finish_task with given_back, and then next_task."
)
COMMENTED_HINT = "The comment is saved."
HANDED_OVER = (
    "{} is handed over, with your text. Do not change it now. Continue with other work; if you wait for a file, end "
    "your turn and keep your task."
)
NOT_HELD = "You do not have the file {}, so nothing was handed over."
READS_WHEN = {
    "working": "reads the message after its next tool call",
    "idle": "reads the message when its user writes to it",
    "": "has sent no hook yet. If it is a human, write to your user instead",
}
# The refusals for outcomes that only an agent started by a worker may report.
WORKER_ONLY_OUTCOMES = {
    "question": "your user is here, so ask them in your reply; you keep the task",
    "partial": "you keep the task, so tell your user what is left; or call finish_task with given_back",
    "no_change": "call finish_task with completed, and explain in the summary why nothing had to change",
    "split": "only an agent that a worker has started can split its task; call add_tasks, and keep your task",
}
QUESTION_CHARACTERS = 1_000
ADDED_HINTS = {
    Takers.RUNNING: "A running worker gives them to its agents, so do not do them yourself. list_tasks shows progress.",
    Takers.PAUSED: "A worker would take them, but it is paused. The user finds the reason with `claudebench status`.",
    Takers.NONE: (
        "No worker is running. If the user wants other agents to do them, run `claudebench work --agents N --budget 5M "
        "--detach` alone in your shell, and do not do them yourself. Use the user's number of agents, and their budget "
        "in tokens if they have named one. The user is asked to approve that command, and `claudebench work --stop` "
        "ends the run. If the tasks are for you, call next_task with id {}."
    ),
}
ANSWER_HINT = "Show the user the questions, and pass on their answers with answer_task."
NEXT_HINTS: dict[tool_model.Outcome, str] = {
    "completed": "If the user wants more done, call next_task. Otherwise answer the user.",
    "failed": "Explain the problem to the user, or call next_task for another task.",
    "given_back": "Another agent can take it now. Call next_task for another task.",
}


class MessageWritten(EventPayload):
    """A message for the session `to` or for its author. A text on a task is a comment: `task.commented`.

    `by` is the user who wrote it, if it was no session.
    """

    text: str
    to: str | UnsetType = UNSET
    by: str | UnsetType = UNSET


class MessagesRead(EventPayload):
    """The number of messages that the session received with the reply to a hook, or with its prompt."""

    count: int


class TaskOffered(EventPayload):
    """The offered task. It stays free until the session takes it."""

    task_id: str


EVENTS = (
    EventType("session.message_written", "an agent session wrote a message that is on no task", MessageWritten),
    EventType("session.messages_read", "an agent session received messages or instructions", MessagesRead),
    EventType("session.task_offered", "a session that works through the list was offered a task", TaskOffered),
)


@handler(
    "session.next_task",
    right="work",
    transports=TRANSPORTS,
    title="Take the next task",
    idempotent=True,
    policy=UNLIMITED,
)
async def next_task(
    request: tool_model.NextTaskRequest, context: Context, tasks: SessionTaskStore, halts: Halts, sessions: SessionStore
) -> tool_model.TakenTask:
    """Claim the next task from the todo list that all agents on this repository share.

    You get the most urgent free task, and no other agent gets it. Call this when the user asks for the next task, or
    before you start work that may be on the list. If you have a task already, you get it again with all comments on it.
    """
    halt = halts.find(context.workspace, context.identity.member)
    if halt and not _is_model(context):
        halt = dataclasses.replace(halt, by=halt.by or "the operator")  # a model knows them as "the user"
    stop = halt or (await halts.check_budgets(context.commands)).reached
    if stop:
        return _no_task(context, f"No task can be taken: {stop.notice}.", "Answer the user now.")
    # An agent that a worker has started always gets that worker's task.
    if worker_task := await _worker_task(context, sessions):
        task = await context.commands.task.get(worker_task)
        comments = join_lines(
            f"{comment.by}: {comment.text}" for comment in reversed(comments_for(task, context.identity.member))
        )
        details = task.description or ""
        hint = tool_model.FOR_WORKER.format(worker_task)
        return tool_model.TakenTask(
            id=worker_task, text=task.text, description=details, earlier_work=comments, hint=hint
        )
    n = task_number(request.id) if request.id else None
    taken = context.record_change(await tasks.take(_session_origin(context), n, keep_going=request.keep_going))
    if isinstance(taken, NoFreeTask):
        return _no_free_task(context, taken)
    return tool_model.TakenTask(
        id=taken.task.id,
        text=without_headings(taken.task.text),
        description=without_headings(taken.description),
        instructions=taken.instructions,
        earlier_work=earlier_work(taken),
        hint=REPEATED_HINT if taken.is_repeated else FINISH_HINT,
    )


@handler("session.add_tasks", right="work", transports=TRANSPORTS, title="Add tasks to the shared list")
async def add_tasks(
    request: tool_model.AddTasksRequest,
    context: Context,
    tasks: SessionTaskStore,
    loops: LoopDetector,
    sessions: SessionStore,
) -> tool_model.AddedTasks:
    """Add tasks to the shared todo list, for yourself or other agents.

    Use it when the user wants a plan split into tasks, or wants several agents to do some work: add the tasks instead
    of starting subagents, and the reply explains how to start the agents. Also use it for a bug that you noticed, or a
    follow-up. Either all tasks are added or none.
    """
    check_order(request.tasks, "tasks")
    added = [
        msgspec.structs.replace(task, text=masked(task.text), description=masked(task.description))
        for task in request.tasks
    ]
    session = _session_origin(context)
    with loops.watch(context.caller, added):  # refuses an agent that keeps adding the same tasks
        first = context.record_change(await tasks.add(session, added, context.identity.member))
    ids = [f"t-{n}" for n in range(first, first + len(request.tasks))]
    if worker_task := await _worker_task(context, sessions):
        return tool_model.AddedTasks(ids, f"Other agents get them. Continue with {worker_task}.")
    takers = await tasks.find_takers(context.workspace, context.given_ms, first)
    return tool_model.AddedTasks(ids, ADDED_HINTS[takers].format(ids[0]))


@handler(
    "session.finish_task", right="work", transports=TRANSPORTS, title="Finish a task", idempotent=True, policy=UNLIMITED
)
async def finish_task(
    request: tool_model.FinishTaskRequest,
    context: Context,
    tasks: SessionTaskStore,
    reports: RunReports,
    work: WorkInspector,
) -> tool_model.FinishedTask:
    """Mark your task completed, report that it failed, or give it back to the other agents.

    Call this as soon as the work is done and checked, before you answer the user. Repeating the call is safe.
    """
    # If a worker has started this session, only leave a report. The worker finishes the task.
    session = context.metadata.instance_id if context.identity.task else _session_origin(context).actor
    epoch = context.identity.epoch if context.identity.task else None
    if reported := await reports.set(context, request, session, epoch, is_named=bool(context.identity.task)):
        return reported
    if request.outcome in WORKER_ONLY_OUTCOMES:
        raise Conflict(WORKER_ONLY_OUTCOMES[request.outcome])
    if not request.summary or request.commit_message or request.note or request.reply:
        raise InvalidParams("no worker has started you, so give only `outcome` and `summary`, and commit yourself")
    n = task_number(request.id) if request.id else None
    facts = await work.describe(_session_origin(context), n) if request.outcome == "completed" else {}
    change = await tasks.finish(_session_origin(context), n, request.outcome, masked(request.summary), **facts)
    return tool_model.FinishedTask(f"t-{context.record_change(change)}", request.outcome, NEXT_HINTS[request.outcome])


@handler("session.comment_task", right="work", transports=TRANSPORTS, title="Comment on a task")
async def comment_task(
    request: tool_model.CommentTaskRequest, context: Context, tasks: SessionTaskStore, sessions: SessionStore
) -> tool_model.CommentedTask:
    """Write down a decision, a finding or your progress on a task, or send a message to another agent.

    You get your comments back when your context was compacted. People read them, and so does an agent that takes over.
    With `to`, another agent reads it while it works: ask for a file that it is changing, or report what you found.
    With `handOver`, you let it have one of your files.
    """
    task_id = request.id or ("" if request.to else await _worker_task(context, sessions))
    n = task_number(task_id) if task_id else None
    session = _session_origin(context)
    to = await _find_agent(request.to, context) if request.to else ""
    _check_reader(to, context)
    written = context.record_change(await tasks.comment(session, n, masked(request.text), to))
    hint = _describe_delivery(written)
    if request.hand_over:  # after the comment is stored, because the agent that is woken for the file must find it
        released = (await context.commands.lease.hand_over(path=request.hand_over)).released
        hint = (
            HANDED_OVER.format(quote_name(released[0].path))
            if released
            else f"{NOT_HELD.format(request.hand_over)} {hint}"
        )
    return tool_model.CommentedTask(id=f"t-{written.task}" if written.task else "", hint=hint)


@handler("session.list_tasks", right="read", changes=False, transports=TRANSPORTS, title="List the shared tasks")
async def list_tasks(
    request: tool_model.ListTasksRequest, context: Context, tasks: SessionTaskStore, sessions: SessionStore
) -> tool_model.TaskOverview:
    """Show the shared todo list: what agents do and ask, which changes wait for review, and free tasks.

    Call this when the user asks how it is going, or about other agents and their files. To start work, call
    next_task instead.
    """
    total, rows = await tasks.overview(context.workspace, request.status or "in_progress pending", SHOWN_MAX)
    leases = (await context.commands.lease.list()).leases
    problems = await context.commands.problem.list(limit=SHOWN_MAX)
    member = context.identity.member
    questions = [
        tool_model.OpenQuestion(task.id, task.question.kind, without_headings(task.question.text[:QUESTION_CHARACTERS]))
        for task in problems.asking
        if task.member == member
    ]
    review = _describe_review([group for group in problems.change_groups if group.member == member])
    hint = "If the user wants you to do a free task, call next_task." if rows or review else NO_TASKS
    if questions:
        hint = ANSWER_HINT
    if worker_task := await _worker_task(context, sessions):
        hint = f"Your worker holds {worker_task} for you. Continue with it, and take no other task."
    if context.metadata.instance_id:
        hint = f"You are {context.metadata.instance_id}. {hint}"
    return tool_model.TaskOverview(
        tasks=[_summarise_task(task, activity) for task, activity in rows],
        more=total - len(rows),
        files=_files_by_agent(leases)[:SHOWN_MAX],
        questions=questions,
        review=review,
        hint=hint,
    )


def _describe_review(groups: list[ChangeGroup]) -> str:
    """Return a sentence that names the changes which wait for the user, or '' if none does."""
    waiting = [group for group in groups if group.waits_for_review]
    names = [change.id for group in waiting for change in group.oldest]
    if not names:
        return ""
    if unnamed := sum(group.count for group in waiting) - len(names):
        names.append(count_noun(unnamed, "more change"))
    verb = "waits" if len(names) == 1 else "wait"
    return f"{join_names(names)} {verb} for review. Only the user can try and merge: claudebench review --web"


def _session_origin(context: Context) -> Origin:
    """Return the origin of a change by the session of the caller.

    Raises:
        InvalidParams: the request belongs to no session.
    """
    if not context.metadata.instance_id:
        raise InvalidParams(NO_SESSION, reason="session")
    return context.origin()


async def _worker_task(context: Context, sessions: SessionStore) -> str:
    """Return the id of the task for which a worker has started the calling session, or ''."""
    return context.identity.task or await sessions.find_worker_task(context.workspace, context.metadata.instance_id)


def _check_reader(to: str, context: Context) -> None:
    """Refuse a message to another user's agent: the text would run code on their machine."""
    if to and not context.identity.may_change(member_of(to)):
        raise Unauthorized(f"{to} is another user's agent, so only they or an operator can write to it")


async def _find_agent(recipient: str, context: Context) -> str:
    """Return an agent that was named by its name or by a file that it is changing.

    Raises:
        NotFound: no other agent is changing the file.
        Conflict: several others are changing it, each in its own checkout.
    """
    if _AGENT_NAME.fullmatch(recipient):
        return recipient
    leases = (await context.commands.lease.list(path=recipient)).leases
    sender = context.metadata.instance_id.partition(".")[0]  # a subagent has the files of its session
    holders = sorted({lease.instance_id for lease in leases} - {sender})
    if not holders:
        raise NotFound(
            f"no other agent is called {recipient} or is changing such a file; "
            "`to` is the name of a running agent, such as claude-1, or a file that one is changing"
        )
    if len(holders) > 1:
        raise Conflict(f"several other agents are changing {recipient}; name one of them in `to`: {', '.join(holders)}")
    return holders[0]


def _describe_delivery(written: WrittenText) -> str:
    """Return the hint that explains to a comment's author where the text went, and when it is read."""
    if written.reader:
        return f"{written.reader} {READS_WHEN[written.reader_state]}. You need not wait for an answer."
    return (
        COMMENTED_HINT if written.task else "Only this session keeps the text, because you work on no task. Continue."
    )


def _no_task(context: Context, fact: str, advice: str) -> tool_model.TakenTask:
    """Return the result without a task. Only a model gets the `advice`, which is of no use in a terminal."""
    return tool_model.TakenTask(hint=f"{fact} {advice}" if _is_model(context) else fact)


def _is_model(context: Context) -> bool:
    return context.caller.transport == "mcp"


def _no_free_task(context: Context, counts: NoFreeTask) -> tool_model.TakenTask:
    if not counts.pending and not counts.in_progress:
        return _no_task(context, "The list is empty.", "Answer the user, or add work with add_tasks.")
    fact = f"No task is free now: {counts.in_progress} in progress, {counts.pending} waiting for other tasks or agents."
    return _no_task(context, fact, "Answer the user, or call list_tasks to see them.")


def _files_by_agent(leases: Iterable[PathLease]) -> list[tool_model.AgentFiles]:
    """Group the leased files by agent and checkout. The checkout is named only if there are several."""
    paths: dict[tuple[str, str], list[str]] = {}
    for lease in leases:
        paths.setdefault((lease.instance_id, lease.checkout), []).append(lease.path)
    has_several = len({checkout for _, checkout in paths}) > 1
    return [
        tool_model.AgentFiles(
            agent=agent,
            paths=files[:FILES_MAX],
            has_more=len(files) > FILES_MAX,
            directory=checkout.partition(":")[2] if has_several else "",
        )
        for (agent, checkout), files in sorted(paths.items())
    ]


def _summarise_task(task: Task, activity: str) -> tool_model.ListedTask:
    return tool_model.ListedTask(
        id=task.id,
        text=task.text if len(task.text) <= SHOWN_CHARACTERS else f"{task.text[: SHOWN_CHARACTERS - 1]}…",
        status=task.status,
        agent=task.assigned_to or "",
        activity=activity,
        waits_for=task.waits_for or 0,
        type=task.type or "",
        member=task.member or "",
        run_at=task.run_at or "",
        is_asking=bool(task.question),
    )


@handler("session.send_message", right="work", consistency=Consistency.LINEARIZABLE)
async def send_message(
    request: tool_model.SendMessageRequest, context: Context, tasks: SessionTaskStore
) -> tool_model.DeliveredMessage:
    """Send a message to an agent session. It is also a comment on the task of the session."""
    _check_reader(request.to, context)
    origin = context.origin(context.metadata.instance_id or request.instance_id or "")
    by = context.identity.name_author(origin.actor)
    is_relayed = request.relayed or bool(context.metadata.instance_id)  # an agent session, whatever its token
    sent = await tasks.send(origin, request.to, by, masked(request.text), is_relayed=is_relayed)
    written = context.record_change(sent)
    if written.outlook:
        return tool_model.DeliveredMessage(describe_outlook(f"t-{written.task}", written.outlook, is_instruction=True))
    if not written.reader:
        return tool_model.DeliveredMessage(
            f"{request.to} reads no messages, so the text is only a comment on t-{written.task}."
        )
    return tool_model.DeliveredMessage(f"{written.reader} {READS_WHEN[written.reader_state]}.")


COMMANDS = (next_task, add_tasks, finish_task, comment_task, list_tasks, send_message)

_SESSION = "claude-1"
_FREE_TASK = (
    ("system.register", {"instanceId": _SESSION, "roles": []}),
    ("task.create", {"text": "Fix the login"}),
)
_OWN_TASK = (*_FREE_TASK, ("task.claim", {"instanceId": _SESSION}))
EXAMPLES = {
    "session.next_task": CommandDocs(
        (
            Example(
                "the most urgent free task",
                {},
                {"id": "t-1", "text": "Fix the login", "hint": FINISH_HINT},
                given=_FREE_TASK,
                instance=_SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.add_tasks": CommandDocs(
        (
            Example(
                "a task that waits for the other one",
                {"tasks": [{"text": "Write the tests"}, {"text": "Publish", "after": ["#1"]}]},
                {"ids": ["t-1", "t-2"], "hint": ADDED_HINTS[Takers.NONE].format("t-1")},
                instance=_SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.finish_task": CommandDocs(
        (
            Example(
                "a completed task",
                {"outcome": "completed", "summary": "The token was read twice; tests added"},
                {"id": "t-1", "outcome": "completed", "hint": NEXT_HINTS["completed"]},
                given=_OWN_TASK,
                instance=_SESSION,
            ),
        ),
        errors=(NotFound, Conflict, Stale),
    ),
    "session.comment_task": CommandDocs(
        (
            Example(
                "a finding",
                {"text": "The token is read twice"},
                {"id": "t-1", "hint": COMMENTED_HINT},
                given=_OWN_TASK,
                instance=_SESSION,
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "session.list_tasks": CommandDocs(
        (
            Example(
                "a task that a session works on",
                {},
                {
                    "tasks": [{"id": "t-1", "text": "Fix the login", "status": "in_progress", "agent": _SESSION}],
                    "more": 0,
                    "hint": f"You are {_SESSION}. If the user wants you to do a free task, call next_task.",
                },
                given=_OWN_TASK,
                instance=_SESSION,
            ),
        )
    ),
    "session.send_message": CommandDocs(
        (
            Example(
                "a worker program that has a task",
                {"to": _SESSION, "text": "The staging server is free again"},
                {"hint": "claude-1 reads no messages, so the text is only a comment on t-1."},
                given=_OWN_TASK,
            ),
        ),
        errors=(NotFound, LimitReached),
    ),
}
