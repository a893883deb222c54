"""The stored form of a task: a hash in the store.

`TaskSpec` (JSON) is written once, `TaskState` (MessagePack) on every change of state.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET, Raw, UnsetType

from claudebench.client.records import old_sentences
from claudebench.core.domains.tasks.model import (
    ARGUMENTS_MAX,
    DEFAULT_ATTEMPTS,
    METADATA_MAX,
    RETRY_DELAY_MAX_MS,
    TYPED_RETRY_DELAY_MS,
    DescribedTask,
    InstructionCause,
    NewTask,
    QuestionKind,
    Status,
    Task,
    TaskComment,
    TaskCreateRequest,
    TaskProgress,
    TaskQuestion,
    task_number,
)
from claudebench.core.rpc.validation import check_size
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Sequence


class OptionalTaskState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of a TaskState that most tasks do not need.

    The stored form can also have `depth`, the number of splits above the task. Only scripts read it.
    """

    run_at_ms: int = 0  # the end of the task's delay
    is_fixed: bool = False  # `run_at_ms` does not move when the clock is set back
    limit_ms: int = 0  # when the current attempt times out
    timeout_ms: int = 0
    retry_delay_ms: int = 0
    retry_delay_max_ms: int = 0
    parent: int = 0  # a task number
    labels: list[str] = []
    is_counted: bool = False  # included in the count of unfinished tasks with its type and roles
    placed_ms: int = 0  # when the scheduler reserved the task for a worker that has not started it
    split_epoch: int = 0  # the epoch in which its holder split the task
    precedes_parts: bool = False  # its parts wait for it, see `core/ledger/split_tasks.lua`
    is_asking: bool = False  # the task waits for an answer, and its `result` is the question
    needs_approval: bool = False  # it is the placeholder of an outsider's issue, see `issues.py`
    had_worktree: bool = False  # it may have work for the merge queue
    pull_root: int = 0  # the top-level task of its unmerged pull request


NO_OPTIONS = OptionalTaskState()


class TaskState(msgspec.Struct, array_like=True):
    """The fields that change with the state of a task, in the order of `core/ledger/task.lua`."""

    status: Status
    priority: int
    owner: str  # the instance that holds or has reserved the task
    epoch: int
    attempts: int
    max_attempts: int
    sig: str  # the name of its queue, see `signature`
    lease_ms: int  # when the holder's lease on the task ends
    ready_ms: int  # when the task became ready, or its attempt began
    created_ms: int
    updated_ms: int
    finished_ms: int
    was_released: bool
    dead: bool  # a dead letter
    deny: list[str]  # instances that failed the task, see `core/ledger/queue.lua`
    waiting: int = 0  # number of open dependencies
    blocked: int = 0  # how many of them failed or were deleted
    lost: int = 0  # attempts whose worker disappeared
    releases: int = 0  # attempts that the worker gave up
    queued_ms: int = 0  # since when the task waits in its queue
    options: OptionalTaskState = NO_OPTIONS

    @property
    def agent(self) -> str:
        """The agent and model that the task has chosen, or ''."""
        _, _, rest = self.sig.partition("+")
        return rest.partition(",")[0]


class TaskSpec(msgspec.Struct, rename="camel", omit_defaults=True):
    """The fields that are set when a task is created."""

    text: str  # must stay first: Lua scripts, such as list.lua, read it by its offset in the JSON
    requires: list[str] = []
    depends_on: list[str] = []
    metadata: Raw = Raw(b"{}")
    correlation_id: str = ""
    traceparent: str = ""
    type: str | None = None
    retry_delay_ms: int = 0
    retry_delay_max_ms: int = RETRY_DELAY_MAX_MS
    timeout_ms: int | None = None
    parent_id: str | None = None
    labels: list[str] = []  # at creation; OptionalTaskState has the current labels
    agent: str | None = None  # at creation; the signature has the current one
    member: str = ""


# -- reading a stored task


class StoredComment(msgspec.Struct):
    """A comment or a question as it is stored. `at` is in Unix milliseconds."""

    at: int
    by: str
    text: str
    kind: QuestionKind = "question"  # of a question
    private: bool | UnsetType = UNSET  # of a question
    guest: str | UnsetType = UNSET
    number: int | UnsetType = UNSET  # of an instruction
    delivered: bool | UnsetType = UNSET
    cause: InstructionCause | UnsetType = UNSET


decode_state = msgspec.msgpack.Decoder(TaskState).decode
decode_spec = msgspec.json.Decoder(TaskSpec).decode
_decode_text = msgspec.json.Decoder(str).decode
_decode_metadata = msgspec.json.Decoder(dict[str, Raw]).decode
_decode_changed_metadata = msgspec.msgpack.Decoder(dict[str, str]).decode
_decode_comment = msgspec.json.Decoder(StoredComment).decode
_decode_progress = msgspec.msgpack.Decoder(tuple[int, int, str]).decode
_encode = msgspec.json.Encoder().encode


class StoredTask(NamedTuple):
    """The fields of a task's hash in the store.

    `doc` is a TaskSpec, `row` a TaskState. `text` and `metadata` contain only later changes to the spec. `waits_for`
    contains the numbers of the open dependencies; only queries read it. Lists contain no description and arguments.
    `progress` is written by report.lua, `comments` by core/ledger/task.lua, newest first.
    """

    doc: bytes
    row: bytes
    result: bytes | None = None
    error: bytes | None = None
    text: bytes | None = None
    metadata: bytes | None = None
    description: bytes | None = None
    arguments: bytes | None = None
    waits_for: bytes | None = None
    progress: bytes | None = None
    comments: Sequence[bytes] = ()


def read_task(n: int, stored: StoredTask) -> Task:
    """Decode a stored task, including the changes since its creation."""
    spec = decode_spec(stored.doc)
    state = decode_state(stored.row)
    task = make_task(n, spec, state)
    # The remaining fields are stored separately, and override the values from the task's creation.
    if stored.text:
        task.text = _decode_text(stored.text)
    if stored.metadata:
        task.metadata = merge_metadata(spec.metadata, stored.metadata)
    if stored.result:
        set_result(task, stored.result)
    if stored.error:
        task.error = Raw(stored.error)
    if stored.waits_for:
        task.open_dependencies = [f"t-{n}" for n in stored.waits_for.decode().split()]
    if stored.description:
        task.description = _decode_text(stored.description) or UNSET
    if stored.arguments:
        task.arguments = Raw(stored.arguments)
    if stored.progress:
        task.progress = _read_progress(stored.progress, state.epoch)
    if stored.comments:
        task.comments = _read_comments(stored.comments)
    return task


def make_task(n: int, spec: TaskSpec, state: TaskState) -> Task:
    """Return a task as it was created, in its present state. Later changes to the spec are not in it."""
    return Task(
        id=f"t-{n}",
        text=spec.text,
        status=state.status,
        priority=state.priority,
        epoch=state.epoch,
        attempts=state.attempts,
        max_attempts=state.max_attempts,
        requires=spec.requires,
        depends_on=spec.depends_on,
        metadata=spec.metadata,
        created_at=iso(state.created_ms),
        updated_at=iso(state.updated_ms),
        assigned_to=state.owner or UNSET,
        started_at=iso(state.ready_ms) if state.ready_ms and state.status == "in_progress" else UNSET,
        waits_for=state.waiting or UNSET,
        blocked=state.blocked > 0 or UNSET,
        lease_until=iso(state.lease_ms) if state.lease_ms else UNSET,
        completed_at=iso(state.finished_ms) if state.finished_ms else UNSET,
        dead_letter=state.dead or UNSET,
        lost=state.lost or UNSET,
        releases=state.releases or UNSET,
        correlation_id=spec.correlation_id or UNSET,
        traceparent=spec.traceparent or UNSET,
        type=spec.type or UNSET,
        member=spec.member or UNSET,
        agent=state.agent if "+" in state.sig else UNSET,
        parent_id=spec.parent_id or UNSET,
        timeout_ms=spec.timeout_ms or UNSET,
        retry_delay_ms=spec.retry_delay_ms or UNSET,
        retry_delay_max_ms=spec.retry_delay_max_ms if spec.retry_delay_ms else UNSET,
        run_at=iso(state.options.run_at_ms) if state.options.run_at_ms else UNSET,
        labels=state.options.labels or UNSET,
        is_split=state.options.split_epoch > 0 or UNSET,
    )


def set_result(task: Task, stored: bytes) -> None:
    """Add the stored result to a task. A pending task stores its question in that field."""
    if task.status == "pending":
        task.question = read_question(stored)
    else:
        task.result = Raw(stored)


def read_question(stored: bytes) -> TaskQuestion:
    question = _decode_comment(stored)
    return TaskQuestion(question.text, question.by, iso(question.at), kind=question.kind, is_private=question.private)


def _read_comments(newest_first: Sequence[bytes]) -> list[TaskComment]:
    comments = map(_decode_comment, reversed(newest_first))
    return [
        TaskComment(
            comment.text,
            comment.by,
            iso(comment.at),
            comment.guest,
            is_instruction=bool(comment.number) or UNSET,
            delivered=comment.delivered,
            number=comment.number,
            cause=comment.cause or _find_old_cause(comment),
        )
        for comment in comments
    ]


def _find_old_cause(comment: StoredComment) -> InstructionCause | UnsetType:
    if not comment.number or not comment.text.startswith(old_sentences.REJECTION_START):
        return UNSET
    return "remarks" if old_sentences.NEW_REMARKS in comment.text else "rejection"


def _read_progress(stored: bytes, epoch: int) -> TaskProgress | UnsetType:
    """Return the last report, unless the task has been released since."""
    reported_epoch, reported_ms, payload = _decode_progress(stored)
    if reported_epoch != epoch:
        return UNSET
    report = msgspec.json.decode(payload)
    return TaskProgress(iso(reported_ms), report.get("progress", UNSET), report.get("message", UNSET))


def merge_metadata(metadata: Raw, changed: bytes) -> Raw:
    """Return the metadata of a task with its later changes, as the store has them."""
    new_values = {key: Raw(value.encode()) for key, value in _decode_changed_metadata(changed).items()}
    return Raw(_encode(_decode_metadata(metadata) | new_values))


# -- creating a task


def signature(type_: str | None, requires: list[str], member: str = "", agent: str | None = None) -> str:
    """Return the name of the queue for tasks with these needs and this member, which `core/ledger/queue.lua` reads."""
    type_part = [f"@{type_}"] if type_ else []
    agent_part = [f"+{agent}"] if agent else []
    member_part = [f"~{member}"] if member else []
    return ",".join([*type_part, *sorted(set(requires)), *agent_part, *member_part])


class TaskToCreate(msgspec.Struct, omit_defaults=True):
    """The argument of a script that creates a task, as MessagePack. `doc` is a TaskSpec (JSON).

    Such a script includes the part `new_task`, and also gets QUEUE_MAX and the setting `priority_aging`. `details` has
    the description and the arguments as JSON. `traceparent` is copied from `doc` for the script's reply.
    """

    doc: str
    priority: int
    max_attempts: int
    sig: str
    depends_on: str
    delay_ms: int = 0
    run_at_ms: int = 0
    options: OptionalTaskState = NO_OPTIONS
    details: dict[str, str] = {}
    traceparent: str = ""


def task_to_create(
    request: TaskCreateRequest, correlation_id: str = "", traceparent: str = "", *, member: str = ""
) -> TaskToCreate:
    """Return the task of a request, which belongs to `member`. Work on the task continues the span `traceparent`.

    Raises:
        InvalidParams: the metadata or the arguments of the task are too large.
    """
    default_delay_ms = TYPED_RETRY_DELAY_MS if request.type else 0
    retry_delay_ms = default_delay_ms if request.retry_delay_ms is None else request.retry_delay_ms
    retry_delay_max_ms = max(retry_delay_ms, request.retry_delay_max_ms) if retry_delay_ms else 0
    spec = TaskSpec(
        text=request.text,
        requires=request.requires,
        depends_on=list(dict.fromkeys(request.depends_on)),
        metadata=Raw(check_size("metadata", _encode(request.metadata), METADATA_MAX)),
        type=request.type,
        retry_delay_ms=request.retry_delay_ms or 0,
        retry_delay_max_ms=retry_delay_max_ms or RETRY_DELAY_MAX_MS,
        timeout_ms=request.timeout_ms,
        parent_id=request.parent_id,
        labels=list(dict.fromkeys(request.labels)),
        agent=request.agent or None,
        member=member,
        correlation_id=correlation_id,
        traceparent=traceparent,
    )
    return TaskToCreate(
        doc=_encode(spec).decode(),
        priority=request.priority,
        max_attempts=request.max_attempts or DEFAULT_ATTEMPTS,
        sig=signature(request.type, request.requires, member, request.agent),
        depends_on=" ".join(task_id[2:] for task_id in spec.depends_on),
        delay_ms=request.delay_ms,
        run_at_ms=_unix_ms(request.run_at) if request.run_at else 0,
        options=OptionalTaskState(
            timeout_ms=request.timeout_ms or 0,
            retry_delay_ms=retry_delay_ms,
            retry_delay_max_ms=retry_delay_max_ms,
            parent=task_number(request.parent_id) if request.parent_id else 0,
            labels=spec.labels,
        ),
        details=_details(request),
        traceparent=traceparent,
    )


def pack_tasks(tasks: Sequence[NewTask], member: str = "", **fields: Any) -> tuple[bytes, bytes]:
    """Return the arguments of `new_tasks` (core/ledger/new_task.lua). All tasks get `fields` of TaskCreateRequest."""
    created = []
    places = []  # for each task, the positions of its dependencies in this list
    for new_task in tasks:
        description = new_task.description if isinstance(new_task, DescribedTask) else ""
        task = task_to_create(TaskCreateRequest(text=new_task.text, description=description, **fields), member=member)
        references = dict.fromkeys(new_task.after)
        task.depends_on = " ".join(name[2:] for name in references if name.startswith("t-"))
        created.append(task)
        places.append(" ".join(name[1:] for name in references if name.startswith("#")))
    return msgspec.msgpack.encode(created), msgspec.msgpack.encode(places)


def _details(request: TaskCreateRequest) -> dict[str, str]:
    """Return the description and the arguments as JSON, without empty ones."""
    details = {}
    if request.description:
        details["description"] = _encode(request.description).decode()
    if request.arguments:
        details["arguments"] = check_size("arguments", _encode(request.arguments), ARGUMENTS_MAX).decode()
    return details


def _unix_ms(moment: datetime) -> int:
    return int((moment - datetime(1970, 1, 1, tzinfo=UTC)).total_seconds() * 1000)
