"""The requests and results of the commands task.*."""

from __future__ import annotations

from datetime import datetime
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from claudebench.base.agent_choice import CHOICE_CHARACTERS_MAX, parse_agent
from claudebench.client.worker.job import OutputKind
from claudebench.core.domains.instances.model import (
    DELAY_MAX_MS,
    AttemptLimit,
    AttemptTimeout,
    RetryDelay,
    Role,
    TaskType,
)
from claudebench.core.log.event import Position
from claudebench.core.rpc.envelope import InstanceId
from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from collections.abc import Sequence

Status = Literal["pending", "in_progress", "completed", "failed", "cancelled"]
SettableStatus = Literal["pending", "in_progress", "completed", "failed"]
FINISHED = ("completed", "failed", "cancelled")
ListedStatus = Literal["pending", "in_progress", "completed", "failed", "cancelled", "blocked", "reserved", "asking"]
TaskId = Annotated[str, Meta(pattern=r"^t-[1-9][0-9]{0,13}$(?!\n)", extra={"prefix": "t-", "form": "t-<number>"})]
TEXT_MAX = 500  # characters
Text = Annotated[str, Meta(min_length=1, max_length=TEXT_MAX)]
MESSAGE_MAX = 4_000  # characters
Message = Annotated[str, Meta(min_length=1, max_length=MESSAGE_MAX)]
QuestionKind = Annotated[
    Literal["question", "no change", "partial", "no report", "budget", "taken over", "outsider"],
    Meta(
        description="`no change`: the text is why its agent has changed nothing; "
        "`partial`: the text is what its agent has left undone; `no report`: its agent has not reported a result; "
        "`budget`: used up; `taken over`: the user works on the task; `outsider`: its issue needs approval"
    ),
]
Reference = Annotated[str, Meta(pattern=r"^(t-|#)[1-9][0-9]{0,13}$(?!\n)", extra={"form": "t-7, or #1"})]
DESCRIPTION_MAX = 65_536  # characters
Description = Annotated[str, Meta(max_length=DESCRIPTION_MAX, description="Details of the work")]
Label = Annotated[
    str,
    Meta(
        pattern=r'^[^"\\,\x00-\x1f\x7f]{1,64}$(?!\n)',
        description="a label of 1 to 64 characters without commas and quotes",
    ),
]
Labels = Annotated[list[Label], Meta(max_length=16, description="Labels, by which tasks can be listed")]
ChosenAgent = Annotated[str, Meta(max_length=CHOICE_CHARACTERS_MAX)]
NewAgent = Annotated[ChosenAgent | None, Meta(description="New agent and model, such as claude:opus; '' for any agent")]
Priority = Annotated[int, Meta(ge=0, le=100)]
LeaseMs = Annotated[int, Meta(ge=100, le=86_400_000)]
Cursor = Annotated[
    str,
    Meta(
        pattern=r"^[0-9a-f]{4}-[1-9][0-9]{0,18}-[1-9][0-9]{0,13}$(?!\n)",
        extra={"form": "the nextCursor of the previous page"},
    ),
]
Id = Annotated[TaskId, Meta(description="Id of the task, such as t-7")]
Epoch = Annotated[
    Annotated[int, Meta(ge=0)] | None,
    Meta(description="Epoch of the task when it was claimed; rejected if the task has had another holder since"),
]
Holder = Annotated[InstanceId | None, Meta(description="Id of the instance that holds the task")]
Archived = Annotated[bool, Meta(description="Read the SQL record, which keeps finished tasks longer than the store")]
After = Annotated[
    Position,
    Meta(description="Wait until the change at this log position is visible; every change returns its position"),
]
TimeoutMs = Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for `after`, in milliseconds")]

# In bytes of JSON.
RESULT_MAX = 65_536
METADATA_MAX = 65_536
ARGUMENTS_MAX = 65_536

DEFAULT_PRIORITY = 50
QUEUE_MAX = 200_000  # pending tasks in a workspace
DEFAULT_ATTEMPTS = 3
PARTS_MIN = 2
PARTS_MAX = 20
RETRY_DELAY_MAX_MS = 3_600_000
# The default retry delay of a task with a type. A function often has only one worker, and without a delay that worker
# would have to wait 30 s before it may claim a task that it has failed.
TYPED_RETRY_DELAY_MS = 1_000


# -- requests


class TaskRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True): ...


class TaskCreateRequest(TaskRequest):
    text: Annotated[Text, Meta(description="What to do, in short")]
    priority: Annotated[Priority, Meta(description="Priority in the queue, highest first")] = DEFAULT_PRIORITY
    requires: Annotated[
        list[Role], Meta(max_length=8, description="Roles that an instance must have to claim the task")
    ] = []
    metadata: Annotated[dict[str, Any], Meta(description="Custom data to store with the task")] = {}
    max_attempts: Annotated[
        AttemptLimit | None,
        Meta(description="Number of attempts that may fail before the task is a dead letter; default: 3"),
    ] = None
    depends_on: Annotated[
        list[TaskId], Meta(max_length=32, description="Tasks that must be completed before this one can be claimed")
    ] = []
    type: Annotated[
        TaskType | None,
        Meta(description="Name of the function that does the task. Only instances that registered it get the task"),
    ] = None
    delay_ms: Annotated[
        int, Meta(ge=0, le=DELAY_MAX_MS, description="Time until the task can be claimed, in milliseconds")
    ] = 0
    run_at: Annotated[
        Annotated[datetime, Meta(tz=True)] | None,
        Meta(description="Time from which the task can be claimed, such as 2026-03-01T09:00:00+01:00"),
    ] = None
    arguments: Annotated[dict[str, Any], Meta(description="Keyword arguments of the function, any JSON")] = {}
    description: Description = ""
    labels: Labels = []
    agent: Annotated[
        ChosenAgent | None,
        Meta(description="Agent that must do the task, and its model, such as codex or claude:haiku"),
    ] = None
    parent_id: Annotated[TaskId | None, Meta(description="Task that this one is a subtask of")] = None
    retry_delay_ms: Annotated[
        RetryDelay | None,
        Meta(
            description="Time until a failed attempt is repeated, doubled with each further one, in milliseconds; "
            "default: 1 second for a task with a type, else none",
        ),
    ] = None
    retry_delay_max_ms: Annotated[
        int, Meta(ge=0, le=DELAY_MAX_MS, description="Longest time until a failed attempt is repeated")
    ] = RETRY_DELAY_MAX_MS
    timeout_ms: Annotated[
        AttemptTimeout | None,
        Meta(
            description="Time limit of an attempt, in milliseconds. The worker ends the attempt; if it does not, the "
            "server releases the task 10 seconds later. Both count as a failed attempt"
        ),
    ] = None

    def __post_init__(self) -> None:
        if self.delay_ms and self.run_at:
            raise ValueError("Send either `delayMs` or `runAt`")
        if self.agent:
            self.agent = str(parse_agent(self.agent))


class NewTask(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    text: Annotated[Text, Meta(description="What to do, so that another agent understands it without this chat")]
    after: Annotated[
        list[Reference],
        Meta(
            max_length=32, description="Tasks that must be completed first: t-7, or #1 for the first task of this call"
        ),
    ] = []


class DescribedTask(NewTask):
    text: Annotated[Text, Meta(description="A short title, like the subject of a commit")]
    description: Annotated[
        str, Meta(max_length=DESCRIPTION_MAX, description="All that an agent needs to do the task without this chat")
    ] = ""


def check_order(tasks: Sequence[NewTask], field: str) -> None:
    """Raise InvalidParams if a task waits for itself or for a later one."""
    for place, task in enumerate(tasks, 1):
        if later := [reference for reference in task.after if reference[0] == "#" and int(reference[1:]) >= place]:
            message = f"task #{place} can only wait for tasks before it in this call, not for {later[0]}"
            raise InvalidParams(message, errors=[{"path": f"{field}[{place - 1}].after", "message": message}])


def check_parts(parts: list[NewTask]) -> list[NewTask]:
    """Return the parts of a split if they are valid, or raise InvalidParams."""
    check_order(parts, "parts")
    # An outside task could itself wait for the task that is split, which would be a cycle.
    waits_for_outside_task = any(reference[0] != "#" for part in parts for reference in part.after)
    if waits_for_outside_task or not PARTS_MIN <= len(parts) <= PARTS_MAX:
        message = f"send {PARTS_MIN} to {PARTS_MAX} `parts`, whose `after` names only other subtasks, such as #1"
        raise InvalidParams(message, errors=[{"path": "parts", "message": message}])
    return parts


class TaskAnswerRequest(TaskRequest):
    id: Id
    text: Annotated[Message | None, Meta(description="The answer, which the next agent reads")] = None
    accept: Annotated[
        bool, Meta(description="Complete a task whose agent has left no change, or withdraw a rejection")
    ] = False
    without_work: Annotated[
        bool, Meta(description="With `accept`: complete a task that is taken over, without the work in its worktree")
    ] = False
    epoch: Annotated[
        Annotated[int, Meta(ge=0)] | None, Meta(description="Epoch of the task; rejected if it has asked again since")
    ] = None

    def __post_init__(self) -> None:
        if not self.text and not self.accept:
            raise ValueError("Send `text` or `accept`")


class TaskUpdates(TaskRequest):
    """Changes to a task. Omitted fields and omitted keys of `metadata` keep their values."""

    text: Annotated[Text | None, Meta(description="New text")] = None
    status: Annotated[SettableStatus | None, Meta(description="New status")] = None
    priority: Annotated[Priority | None, Meta(description="New priority")] = None
    description: Annotated[Description | None, Meta(description="New description")] = None
    labels: Annotated[Labels | None, Meta(description="All new labels")] = None
    metadata: Annotated[dict[str, Raw] | None, Meta(description="Metadata keys to set")] = None
    agent: NewAgent = None

    def __post_init__(self) -> None:
        if self.agent:
            self.agent = str(parse_agent(self.agent))


class TaskUpdateRequest(TaskRequest):
    id: Id
    updates: TaskUpdates
    instance_id: Annotated[
        InstanceId | None, Meta(description="Id of the instance that starts, completes or fails the task")
    ] = None
    epoch: Epoch = None

    @property
    def fence(self) -> tuple[str, str]:
        """The instance id and epoch with which a script rejects a caller that no longer holds the task."""
        return script_fence(self.instance_id, self.epoch)


class TaskIdRequest(TaskRequest):
    id: Id


class TaskUnassignRequest(TaskRequest):
    id: Id
    instance_id: Annotated[
        InstanceId | None,
        Meta(description="Id of the instance that should hold the task; rejected if another one does"),
    ] = None


class TaskRetryRequest(TaskRequest):
    id: Id
    epoch: Annotated[
        Annotated[int, Meta(ge=0)] | None,
        Meta(description="Epoch of the task when it ended; rejected if it has been retried since"),
    ] = None
    agent: NewAgent = None

    def __post_init__(self) -> None:
        if self.agent:
            self.agent = str(parse_agent(self.agent))


class TaskCancelRequest(TaskRequest):
    id: Id
    # The default is the code of the status, which stands for "no reason" in stored tasks.
    reason: Annotated[Text, Meta(description="Reason, which becomes the error of the task")] = "cancelled"


class TaskGetRequest(TaskRequest):
    id: Id
    archived: Archived = False
    after: After = ""
    timeout_ms: TimeoutMs = 5000


class TaskWaitRequest(TaskRequest):
    id: Id
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait, in milliseconds")] = 30_000


FILTERS = ("status", "assigned_to", "priority", "priority_min", "text_prefix", "text", "label", "type", "parent_id")
"""The filters of `task.list`. A cursor is valid only for the filters that it was made with."""


class TaskListRequest(TaskRequest):
    status: Annotated[
        ListedStatus | None,
        Meta(
            description="Only tasks with this status. Pending tasks are `blocked` while they wait for others, "
            "`asking` while they wait for a user, and `reserved` until their instance claims them"
        ),
    ] = None
    assigned_to: Annotated[InstanceId | None, Meta(description="Only tasks assigned to this instance")] = None
    priority: Annotated[Priority | None, Meta(description="Only tasks with this priority")] = None
    priority_min: Annotated[Priority | None, Meta(description="Only tasks with at least this priority")] = None
    text_prefix: Annotated[Text | None, Meta(description="Only tasks whose text starts with this")] = None
    text: Annotated[
        Text | None,
        Meta(description="Only tasks whose text contains each of these words, or whose id is one; ignores the case"),
    ] = None
    label: Annotated[Label | None, Meta(description="Only tasks with this label")] = None
    type: Annotated[TaskType | None, Meta(description="Only tasks with this type")] = None
    parent_id: Annotated[TaskId | None, Meta(description="Only subtasks of this task")] = None
    order_by: Annotated[Literal["createdAt", "updatedAt", "priority"], Meta(description="Sort key")] = "createdAt"
    order: Annotated[Literal["asc", "desc"], Meta(description="Sort order")] = "desc"
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of tasks")] = 100
    archived: Archived = False
    after: After = ""
    timeout_ms: TimeoutMs = 5000
    cursor: Annotated[
        Cursor | None, Meta(description="`nextCursor` of the previous page; order and filters must be the same")
    ] = None

    @property
    def is_descending(self) -> bool:
        """Whether scores are in descending order. A higher priority has a lower score."""
        return (self.order == "desc") != (self.order_by == "priority")

    def query_hash(self) -> str:
        """Return a hash of the order and the filters, which is the first part of every cursor of this list.

        Raises:
            InvalidParams: the cursor of this request has another hash.
        """
        filters = {name: getattr(self, name) for name in FILTERS if getattr(self, name) is not None}
        query_hash = sha256(msgspec.json.encode((self.order_by, self.order, self.archived, filters))).hexdigest()[:4]
        if self.cursor is not None and not self.cursor.startswith(f"{query_hash}-"):
            message = "the cursor belongs to a list with another order or other filters; omit it to get the first page"
            raise InvalidParams(message, errors=[{"path": "cursor", "message": message}])
        return query_hash


class TaskCountRequest(TaskRequest): ...


class TaskAssignRequest(TaskRequest):
    task_id: Id
    instance_id: Annotated[InstanceId, Meta(description="Id of the instance to reserve the task for")]


class TaskClaimRequest(TaskRequest):
    instance_id: Annotated[InstanceId, Meta(description="Id of the claiming instance, which must be registered")]
    max_tasks: Annotated[
        int, Meta(ge=1, le=100, description="Maximum number of tasks; fewer if they exceed 1 MiB together")
    ] = 1
    wait_ms: Annotated[
        int, Meta(ge=0, le=60_000, description="How long to wait for a task if there is none, in milliseconds")
    ] = 0
    lease_ms: Annotated[
        LeaseMs | None, Meta(description="Time until the task is released unless it is renewed, in milliseconds")
    ] = None
    awaited: Annotated[list[TaskId], Meta(max_length=100, description="Claim only these, also beyond capacity")] = []


class HeldTaskRequest(TaskRequest):
    """A request of the instance that holds a task."""

    id: Annotated[TaskId | None, Meta(description="Id of the task, such as t-7")] = None
    task_id: Annotated[TaskId | None, Meta(description="Alias of `id`")] = None
    instance_id: Holder = None
    epoch: Epoch = None

    def __post_init__(self) -> None:
        if (self.id is None) == (self.task_id is None):
            raise ValueError("Send either `id` or `taskId`")

    @property
    def number(self) -> int:
        return task_number(self.id or self.task_id or "")

    @property
    def fence(self) -> tuple[str, str]:
        """The instance id and epoch with which a script rejects a caller that no longer holds the task."""
        return script_fence(self.instance_id, self.epoch)


class TaskReleaseRequest(HeldTaskRequest):
    delay_ms: Annotated[
        int, Meta(ge=0, le=DELAY_MAX_MS, description="Time until the task can be claimed again, in milliseconds")
    ] = 0
    counted: Annotated[
        bool, Meta(description="Count it towards the 20 releases; false if the worker is paused and claims no more")
    ] = True


class TaskRenewRequest(HeldTaskRequest):
    lease_ms: Annotated[LeaseMs, Meta(description="Length of the new lease from now, in milliseconds")] = 60_000


class TaskCompleteRequest(HeldTaskRequest):
    result: Annotated[Raw, Meta(description="Result of the task, any JSON")] = msgspec.field(default_factory=Raw)


class TaskFailRequest(HeldTaskRequest):
    error: Annotated[Any, Meta(description="Error message or details, any JSON")] = "failed"
    retryable: Annotated[bool, Meta(description="Release the task for another attempt if any is left")] = False


class TaskReportRequest(HeldTaskRequest):
    progress: Annotated[
        Annotated[float, Meta(ge=0, le=1)] | None, Meta(description="The finished share of the work")
    ] = None
    message: Annotated[Annotated[str, Meta(max_length=500)] | None, Meta(description="What the task does now")] = None
    output: Annotated[str, Meta(description="More output: at most 64 KiB in a call, and 1 MiB for a task")] = ""
    kind: Annotated[OutputKind, Meta(description="What the output is, which decides how the dashboard shows it")] = (
        "log"
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.progress is None and self.message is None and not self.output:
            raise ValueError("Send `progress`, `message` or `output`")


class TaskHistoryRequest(TaskRequest):
    id: Id
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of events")] = 200
    after: After = ""
    timeout_ms: TimeoutMs = 5000


def script_fence(instance_id: str | None, epoch: int | None) -> tuple[str, str]:
    """Return the script arguments that identify the holder of a task, '' for a missing value."""
    return instance_id or "", "" if epoch is None else str(epoch)


# -- results


class TaskProgress(msgspec.Struct):
    """The last report of the current or last holder. `share` is the finished part of the work, from 0 to 1."""

    at: str
    share: float | UnsetType = UNSET
    message: str | UnsetType = UNSET


InstructionCause = Literal["rejection", "remarks"]


class TaskComment(msgspec.Struct, rename="camel"):
    """A comment by a user or an agent session."""

    text: str
    by: str
    at: str
    guest: Annotated[str, Meta(description="A colleague who wrote it; only their agents get it")] | UnsetType = UNSET
    is_instruction: Annotated[bool, Meta(description="Whether the task's user sent it in person")] | UnsetType = UNSET
    delivered: Annotated[bool, Meta(description="Whether an agent has received the instruction")] | UnsetType = UNSET
    number: Annotated[int, Meta(description="The instruction's place among the task's, from 1")] | UnsetType = UNSET
    hint: Annotated[str, Meta(description="In the reply to its author: who will read it")] | UnsetType = UNSET
    cause: Annotated[
        InstructionCause | UnsetType,
        Meta(description="Set if the instruction rejects a change; `remarks` if it has a pull request's comments"),
    ] = UNSET


Relayed = Annotated[bool, Meta(description="Whether a program wrote the text. It is then never an instruction")]
NO_READER = {
    "landed": "The change of {0} has landed, so no agent will read this. "
    'To have it revised: claudebench review reject {0} "REASON"',
    "completed": "{0} is completed, so no agent will read this. Create a new task for it.",
    "split": "{0} was split, so no agent will read this. Comment on its subtasks instead.",
    "stopped": "{0} has ended, so no agent will read this unless you retry it: claudebench task retry {0}",
}
OUTLOOKS = NO_READER | {
    "waiting": "The next agent that starts on {0} gets your instruction.",
    "asking": "{0} waits for your answer. Its agent gets your instruction after: claudebench task answer {0} TEXT",
    "taken over": "{0} is taken over. An agent gets your instruction only if you hand the task back.",
    "working": "The agent of {0} gets your instruction after its next tool call.",
    "idle": "The agent of {0} is idle, and gets your instruction with its next prompt.",
    "in round": "The agent of {0} gets your instruction after its next tool call, or in another round. "
    "The change does not land before that.",
    "queued": "The change of {0} goes back to its agent with your instruction before it lands.",
}


def describe_outlook(task_id: str, outlook: str, *, is_instruction: bool) -> str:
    """Return what will happen to a new comment. `outlook` is from the Lua function `comment_outlook`."""
    if is_instruction or outlook in NO_READER:
        return OUTLOOKS[outlook].format(task_id)
    return f"The comment is saved on {task_id}. Only comments that the task's user sends in person are instructions."


class TaskQuestion(TaskComment, kw_only=True):
    """A question that a user must answer before the task continues."""

    kind: QuestionKind
    is_private: Annotated[bool | UnsetType, Meta(description="True if it must not be shown on a forge")] = UNSET


class Task(msgspec.Struct, rename="camel", kw_only=True):
    """A task. Fields without a value are absent."""

    id: str
    text: str
    status: Status
    priority: int
    epoch: Annotated[int, Meta(description="Incremented whenever the holder changes")]
    attempts: Annotated[int, Meta(description="Number of attempts so far")]
    max_attempts: int
    requires: list[str]
    metadata: Raw
    created_at: str
    updated_at: str
    depends_on: list[str]
    member: Annotated[str, Meta(description="Whose it is; absent for the owner of the server")] | UnsetType = UNSET
    type: str | UnsetType = UNSET
    arguments: Annotated[Raw, Meta(description="In replies of task.get and task.claim")] | UnsetType = UNSET
    description: Annotated[str, Meta(description="In replies of task.get and task.claim")] | UnsetType = UNSET
    labels: list[str] | UnsetType = UNSET
    agent: Annotated[str, Meta(description="The chosen agent; `metadata.agent` ran last")] | UnsetType = UNSET
    parent_id: str | UnsetType = UNSET
    children: (
        Annotated[list[str], Meta(description="Ids of up to 100 subtasks, in replies of task.get")] | UnsetType
    ) = UNSET
    needed_by: (
        Annotated[list[str], Meta(description="Ids of up to 100 tasks that wait for this one, in replies of task.get")]
        | UnsetType
    ) = UNSET
    timeout_ms: int | UnsetType = UNSET
    retry_delay_ms: int | UnsetType = UNSET
    retry_delay_max_ms: int | UnsetType = UNSET
    run_at: Annotated[str, Meta(description="When the task can be claimed, while it is delayed")] | UnsetType = UNSET
    waits_for: Annotated[int, Meta(description="Number of dependencies that are not completed")] | UnsetType = UNSET
    open_dependencies: (
        Annotated[list[str], Meta(description="Ids of these dependencies, in replies of task.get and task.list")]
        | UnsetType
    ) = UNSET
    blocked: (
        Annotated[bool, Meta(description="Whether a dependency failed, or was cancelled or deleted")] | UnsetType
    ) = UNSET
    assigned_to: Annotated[str, Meta(description="Id of the instance that holds or finished the task")] | UnsetType = (
        UNSET
    )
    question: TaskQuestion | UnsetType = UNSET
    is_split: (
        Annotated[bool, Meta(description="Whether its subtasks do its work; unknown in the SQL record")] | UnsetType
    ) = UNSET
    result: Raw | UnsetType = UNSET
    error: Raw | UnsetType = UNSET
    started_at: (
        Annotated[str, Meta(description="When the current attempt began; unknown in the SQL record")] | UnsetType
    ) = UNSET
    lease_until: Annotated[str, Meta(description="When the task is released unless it is renewed")] | UnsetType = UNSET
    dead_letter: (
        Annotated[bool, Meta(description="Whether it failed, lost its worker or was released too often")] | UnsetType
    ) = UNSET
    lost: (
        Annotated[int, Meta(description="Number of workers that stopped without a report; 10 make a dead letter")]
        | UnsetType
    ) = UNSET
    releases: (
        Annotated[int, Meta(description="Number of times that a worker released the task; 20 make a dead letter")]
        | UnsetType
    ) = UNSET
    completed_at: Annotated[str, Meta(description="When it was completed, failed or cancelled")] | UnsetType = UNSET
    progress: TaskProgress | UnsetType = UNSET
    comments: (
        Annotated[list[TaskComment], Meta(description="The newest 100 comments, oldest first, in replies of task.get")]
        | UnsetType
    ) = UNSET
    correlation_id: str | UnsetType = UNSET
    traceparent: str | UnsetType = UNSET


class TaskPage(msgspec.Struct, rename="camel"):
    """A page of tasks. If `totalCountExact` is false, at least `totalCount` tasks match."""

    tasks: list[Task]
    total_count: int
    total_count_exact: bool
    has_more: bool
    next_cursor: str | UnsetType = UNSET


class TaskClaimResult(msgspec.Struct, rename="camel"):
    """The claimed tasks. `taskId` and `task` repeat the first one."""

    claimed: bool
    tasks: list[Task]
    deadline: (
        Annotated[
            str,
            Meta(
                description="When the tasks are released if the worker stays silent. Each command with its "
                "`instanceId` extends this; only `task.renew` extends a lease"
            ),
        ]
        | UnsetType
    ) = UNSET
    task_id: str | UnsetType = UNSET
    task: Task | UnsetType = UNSET
    awaits_leader: (
        Annotated[bool, Meta(description="A suitable task is ready, and the scheduler's leader may still assign it")]
        | UnsetType
    ) = UNSET


class TaskAssignResult(msgspec.Struct, rename="camel"):
    task_id: str
    instance_id: str
    assigned_at: str
    epoch: int


class TaskFinishResult(msgspec.Struct, rename="camel"):
    """The new status. A task that was released for another attempt is `pending` and has no `completedAt`."""

    id: str
    status: Status
    completed_at: str | UnsetType = UNSET


class TaskDeleteResult(msgspec.Struct):
    id: str
    deleted: bool


class TaskCounts(msgspec.Struct, rename="camel"):
    pending: int
    in_progress: int
    completed: int
    failed: int
    cancelled: int
    dead_letters: int


class UnservedTasks(msgspec.Struct, rename="camel"):
    """Ready tasks that no live instance can claim, because none has the type and all of the roles in `requires`.

    `waitingMs` is the age of the oldest of them. An instance must also take the tasks of their `member`, and
    run their `agent`.
    """

    requires: list[str]
    tasks: int
    waiting_ms: int
    type: str | UnsetType = UNSET
    member: str | UnsetType = UNSET
    agent: str | UnsetType = UNSET

    @property
    def needs(self) -> str:
        """What an instance must have registered to get these tasks."""
        names = []
        if self.type:
            names.append(f"the type {self.type}")
        if self.requires:
            names.append(f"roles {', '.join(self.requires)}")
        if self.agent:
            names.append(f"the agent {self.agent}")
        if self.member:
            names.append(f"the member {self.member}")
        return " and ".join(names) or "any role"


class TaskBacklog(msgspec.Struct, rename="camel"):
    """The unfinished work of a workspace. `waitingMs` is the time since the oldest ready task became ready.

    `blocked` counts the tasks that wait for a failed or cancelled task; it considers the 200 newest of each.
    `asking` counts the pending tasks that wait for a user's answer.
    """

    pending: int
    in_progress: int
    completed: int
    failed: int
    cancelled: int
    dead_letters: int
    live_instances: int
    offline_instances: int
    blocked: int
    waiting_ms: int
    asking: int
    unserved: list[UnservedTasks]


def task_number(task_id: str) -> int:
    """Return the number in a task id: 7 for `t-7`."""
    return int(task_id[2:])
