"""The tasks of agent sessions in the store, and what a session did, as text for a model that has lost its context."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum, auto
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.protocol.instructions import frame_instruction, without_headings
from claudebench.base.identity import OWNER
from claudebench.core.domains.tasks.model import QUEUE_MAX, NewTask, Task
from claudebench.core.domains.tasks.stored_task import StoredTask, pack_tasks, read_task
from claudebench.core.rpc.context import Change
from claudebench.core.store.script import LuaScript
from claudebench.errors import quote_name, quote_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.agents.domains.sessions.tool_model import Outcome
    from claudebench.client.generated import types
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

NEXT = LuaScript(__package__, "next")
ADD = LuaScript(__package__, "add")
FINISH = LuaScript(__package__, "finish")
COMMENT = LuaScript(__package__, "comment_task")
SEND = LuaScript(__package__, "send")
OVERVIEW = LuaScript(__package__, "overview")
TAKERS = LuaScript(__package__, "takers")
RECALL = LuaScript(__package__, "recall")
OFFER = LuaScript(__package__, "offer", is_confirmed=False)
SCRIPTS = (NEXT, ADD, FINISH, COMMENT, SEND, OVERVIEW, TAKERS, RECALL, OFFER)
PACKET_CHARACTERS = 6_000
LABELS = {"file": "touched ", "denied": "was not allowed: "}
_encode = msgspec.json.Encoder().encode


class _SessionDirectory(msgspec.Struct):
    """The part of a session's details that has its directory."""

    directory: str = ""


_decode_place = msgspec.json.Decoder(_SessionDirectory).decode


class PlanStep(NamedTuple):
    """One todo in a stopped agent's list, with its task's current status."""

    content: str
    status: str
    is_this_task: bool


class Handover(NamedTuple):
    """A task that a session works on, its comments, and the memory of the session that had it before.

    `began_ms` and `ended_ms` limit the time in which that session, `former`, worked on the task. `former_directory` is
    empty if both sessions began in the same directory, or one of them below the other's. It `is_repeated` if
    the session had the task already.
    """

    task: Task
    comments: list[bytes]
    former: str
    began_ms: int
    ended_ms: int
    memory: list[bytes]
    description: str = ""
    former_directory: str = ""
    is_repeated: bool = False
    instructions: str = ""
    plan: Sequence[PlanStep] = ()


class WrittenText(NamedTuple):
    """The destination of a comment or message: its task (0 for none), and the session that reads it ('' for none).

    `reader_state` is `working` or `idle`, or '' if the session has sent no hook yet. An instruction on a task has
    an `outlook` for `describe_outlook` instead of a reader.
    """

    task: int
    reader: str
    reader_state: str
    outlook: str = ""


class SessionWork(NamedTuple):
    """What a session works on, each task with its comments, and its memory. `free` is the number of tasks to take.

    Without a task in progress, `tasks` has the last one of the session, unless it is finished.
    """

    free: int
    tasks: list[tuple[Task, list[bytes]]]
    memory: list[bytes]


class Takers(StrEnum):
    """Whether a live worker would take a task."""

    RUNNING = auto()
    PAUSED = auto()
    NONE = auto()


class NoFreeTask(NamedTuple):
    """The unfinished tasks, none of which can be taken now."""

    pending: int
    in_progress: int


@dataclass(frozen=True, slots=True)
class SessionTaskStore:
    """The tasks of agent sessions. The actor of each `origin` is the session."""

    connection: Connection
    priority_aging: int = 0

    async def take(self, origin: Origin, n: int | None, *, keep_going: bool | None) -> Change[Handover | NoFreeTask]:
        """Start the task `n`, or the most urgent free one, unless the session works on one already.

        `keep_going` sets whether the session is offered another task whenever it stops; None leaves that unchanged.
        """
        position, number, *fields = await self.connection.change(
            NEXT, origin, "" if n is None else n, "" if keep_going is None else int(keep_going)
        )
        if not number:
            return Change(position.decode(), NoFreeTask(*fields))
        # The first six fields are the task. `sessions` has the details of its former holder and of this session.
        comments, former, began_ms, ended_ms, memory, description, *sessions = fields[6:-3]
        is_repeated, instructions, plan = fields[-3:]
        former_directory, directory = (_decode_place(details or b"{}").directory for details in sessions)
        handover = Handover(
            read_task(number, StoredTask(*fields[:6])),
            comments,
            former.decode(),
            began_ms,
            ended_ms,
            memory,
            description=msgspec.json.decode(description) if description else "",
            former_directory="" if _is_same_tree(former_directory, directory) else former_directory,
            is_repeated=bool(is_repeated),
            instructions="\n".join(frame_rows(instructions)),
            plan=[
                PlanStep(text.decode(errors="ignore"), status.decode(), bool(is_this)) for text, status, is_this in plan
            ],
        )
        return Change(position.decode(), handover)

    async def add(self, origin: Origin, tasks: Sequence[NewTask], member: str = "") -> Change[int]:
        """Create all tasks or none, and return the number of the first one."""
        packed = pack_tasks(tasks, member)
        position, first = await self.connection.change(ADD, origin, *packed, QUEUE_MAX, self.priority_aging)
        # Record the highest new number, so that no id is reused after a data loss.
        await self.connection.witness.reserve(origin.workspace, first + len(tasks) - 1)
        return Change(position.decode(), first)

    async def find_takers(self, workspace: str, given_ms: str, n: int) -> Takers:
        """Return whether a live worker would take the task `n` once it is ready. Agent sessions do not count."""
        return Takers((await self.connection.run(TAKERS, workspace, given_ms, n)).decode())

    async def finish(self, origin: Origin, n: int | None, outcome: Outcome, summary: str, **facts: Any) -> Change[int]:
        """End the task `n`, or the session's only task, and return its number. `facts` are added to its result."""
        texts = _encode(summary), _encode({"summary": summary, **facts})
        reply = await self.connection.change(FINISH, origin, "" if n is None else n, outcome, *texts)
        return _numbered(reply)

    async def comment(self, origin: Origin, n: int | None, text: str, to: str = "") -> Change[WrittenText]:
        """Comment on the task `n`, or on the one that the session works on, or send it to the session `to`."""
        position, number, reader, state = await self.connection.change(
            COMMENT, origin, "" if n is None else n, to, _encode(text)
        )
        return Change(position.decode(), WrittenText(number, reader.decode(), (state or b"").decode()))

    async def send(self, origin: Origin, to: str, by: str, text: str, *, is_relayed: bool) -> Change[WrittenText]:
        """Send a user's message to the session `to`, and write it on its task."""
        position, number, reader, state, outlook = await self.connection.change(
            SEND, origin, to, by, _encode(text), int(is_relayed)
        )
        return Change(position.decode(), WrittenText(number, reader.decode(), state.decode(), outlook.decode()))

    async def overview(self, workspace: str, statuses: str, limit: int) -> tuple[int, list[tuple[Task, str]]]:
        """Return the number of tasks with these statuses, and the first `limit` of each with what its holder does.

        `statuses` is separated by spaces, such as `in_progress pending`.
        """
        total, *fields = await self.connection.run(OVERVIEW, workspace, statuses, limit)
        rows = (fields[start : start + 6] for start in range(0, len(fields), 6))
        return total, [
            (read_task(int(n), StoredTask(doc, row, question, text=text)), activity.decode(errors="replace"))
            for n, doc, row, text, question, activity in rows
        ]

    async def recall(self, workspace: str, instance: str, given_ms: str, worker_task: int | None = None) -> SessionWork:
        """Return a session's tasks and its memory, the stored list of what it did.

        If a worker has started the session, pass `worker_task`. This links the session to that task, so that it
        receives the task's comments.
        """
        arguments = given_ms, instance, worker_task or ""
        free, fields, memory = await self.connection.run(RECALL, workspace, *arguments)
        rows = (fields[start : start + 8] for start in range(0, len(fields), 8))
        tasks = [(read_task(n, StoredTask(*stored)), comments) for n, *stored, comments in rows]
        return SessionWork(free, tasks, memory)

    async def offer(self, origin: Origin, prompt_id: str = "") -> Change[Task | None]:
        """Return the next free task if the session works through the list and has begun the task of the last offer.

        Without an offer, the store records that the turn `prompt_id` has ended, so the session can be woken later.
        """
        position, n, *stored = await self.connection.change(OFFER, origin, prompt_id)
        return Change(position.decode(), read_task(n, StoredTask(*stored)) if n else None)


def _is_same_tree(directory: str, other: str) -> bool:
    """Return whether two directories are equal, or one is inside the other."""
    return f"{directory}/".startswith(f"{other}/") or f"{other}/".startswith(f"{directory}/")


def _numbered(reply: list[Any]) -> Change[int]:
    position, number = reply
    return Change(position.decode(), number)


class MemoryEntry(msgspec.Struct):
    """An entry of `memory:{i}`, or a comment on a task. `by` is the author of a comment or a received message."""

    text: str
    at: int = 0
    kind: str = "written"
    by: str = ""

    def __str__(self) -> str:
        if self.kind == "received" and self.by:
            return f"{self.by} wrote to you: {self.text}"
        return LABELS[self.kind] + quote_name(self.text) if self.kind in LABELS else self.text


_decode_memory = msgspec.json.Decoder(MemoryEntry).decode


def frame_rows(rows: Iterable[Sequence[bytes]]) -> list[str]:
    """Return each instruction of `instruction_rows` (scripts/lib/session.lua) as text for a model."""
    return [
        frame_instruction(_decode_memory(comment).text, code.decode(), colleague.decode())
        for comment, code, colleague in rows
    ]


def comments_for(task: types.Task, member: str) -> list[types.TaskComment]:
    """Return the ordinary comments for this member's agents. A guest's comment goes only to the guest's agents."""
    ordinary = (comment for comment in task.comments or () if not comment.is_instruction)
    return [comment for comment in ordinary if comment.guest in {None, member or OWNER}]


def earlier_work(handover: Handover) -> str:
    """Return the comments on a task, the todo list that it comes from, and what its former session touched."""
    comments = (f"{comment.by}: {comment}" for comment in map(_decode_memory, handover.comments))
    entries = (
        entry for entry in map(_decode_memory, handover.memory) if handover.began_ms <= entry.at <= handover.ended_ms
    )
    facts = [f"{handover.former} {entry}" for entry in entries if entry.kind in LABELS]
    if handover.former_directory and facts:
        directory = quote_name(handover.former_directory)
        facts.insert(0, f"{handover.former} worked in {directory}; look there for changes without a commit")
    return join_lines((*comments, *_describe_plan(handover.plan), *facts))


def _describe_plan(plan: Sequence[PlanStep]) -> Iterator[str]:
    if plan:
        yield (
            "This task is a step of the todo list of an agent that has stopped. Its changes are in this checkout, and "
            "may be uncommitted. Each step is a separate task, which you get from next_task:"
        )
    for step in plan:
        state = "your task" if step.is_this_task else step.status.replace("_", " ")
        yield f"- {step.content} ({state})"


def describe_work(instance: str, work: SessionWork) -> str:
    """Return what a continued session reads: its tasks, what it did, and the comments of others on its tasks."""
    comments = (
        comment for _, comments in work.tasks for comment in map(_decode_memory, comments) if comment.by != instance
    )
    return join_lines(
        (
            *describe_tasks(instance, work),
            "What you did before, newest first:",
            *(f"- {_decode_memory(entry)}" for entry in work.memory),
            *(f"- {comment.by} commented: {comment}" for comment in comments),
        )
    )


def describe_tasks(instance: str, work: SessionWork) -> Iterator[str]:
    """Yield a sentence for each task of a session, or for the free tasks if it has none."""
    for task, _ in work.tasks:
        text = quote_text(task.text)
        if task.assigned_to == instance:
            yield f"You work on the shared task {task.id}: {text}. When it is done, call finish_task."
        elif task.assigned_to:
            yield f"Your former task {task.id} ({text}) belongs to {task.assigned_to} now."
        else:
            yield f"You worked on the shared task {task.id}: {text}. To continue, call next_task with this id."
    if work.free and not work.tasks:
        yield f"The shared list of this repository has free tasks ({work.free}). If the user wants one, call next_task."


def join_lines(lines: Iterable[str]) -> str:
    """Join lines as long as they fit into PACKET_CHARACTERS.

    Continuation lines are indented, so that another agent's text cannot pass for a line from the server.
    """
    packet = ""
    for text in lines:
        line = "\n    ".join(without_headings(text).splitlines())
        if len(packet) + len(line) >= PACKET_CHARACTERS:
            break
        packet += f"{line}\n"
    return packet.rstrip("\n")
