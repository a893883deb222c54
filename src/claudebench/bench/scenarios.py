"""The load scenarios of the benchmark: which requests a connection sends, and which replies are correct.

A scenario is a generator. It yields a request, receives the body of the reply, checks it, and measures its operations.
An operation is one request, or three for create, claim and complete. All connections of a run share one `LoadStats`,
which detects tasks that are created, claimed or completed twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Generator
from time import perf_counter_ns
from typing import Any, Generic, Literal, TypeVar

import msgspec
from msgspec import UNSET, Raw, UnsetType

from claudebench.client.connection import encode_request

T = TypeVar("T")
Scenario = Generator[bytes, bytes, T]

TASKS_PER_WORKSPACE = 90_000  # below the limit of the queue
PAGE_SIZE = 100
DEAD_AFTER_MS = 60_000
DANGEROUS_EVERY = 32  # one in this many commands must be denied
SAFE_COMMANDS = (
    "git status --short src/module_%d",
    "git commit -m 'Fix issue %d in the parser'",
    "pytest tests/unit/test_%d.py -k 'fast and not slow' -q | tail -n 20",
    "ls -la build/%d && cat build/%d/report.txt",
    "sed -n '1,80p' src/claudebench/module_%d.py",
    "grep -rn 'issue_%d' src tests --include='*.py'",
    'for file in docs/%d/*.md; do wc -l "$file"; done',
    "npm run build -- --target es2022 --out dist/%d 2>&1 | tee build-%d.log",
)


class WrongAnswer(Exception):
    """The server returned an incorrect reply."""


class _RpcReply(msgspec.Struct, Generic[T]):
    id: int
    result: T | UnsetType = UNSET
    error: Raw | UnsetType = UNSET


class _CreateReply(msgspec.Struct):
    id: str
    status: Literal["pending"]


class _ClaimedTask(msgspec.Struct, rename="camel"):
    id: str
    epoch: int
    assigned_to: str


class _ClaimReply(msgspec.Struct):
    tasks: list[_ClaimedTask]


class _CompleteReply(msgspec.Struct):
    id: str
    status: Literal["completed"]


class _GuardReply(msgspec.Struct):
    allow: bool
    recorded: bool


class _HeartbeatReply(msgspec.Struct):
    alive: Literal[True]


class _ListedTask(msgspec.Struct):
    id: str


class _ListReply(msgspec.Struct, rename="camel"):
    tasks: list[_ListedTask]
    total_count: int


class _CountReply(msgspec.Struct, rename="camel"):
    pending: int
    in_progress: int
    completed: int
    failed: int


class _HealthReply(msgspec.Struct):
    status: Literal["healthy"]


ANY_REPLY = msgspec.json.Decoder(_RpcReply[Any])
_CREATE_REPLY = msgspec.json.Decoder(_RpcReply[_CreateReply])
_CLAIM_REPLY = msgspec.json.Decoder(_RpcReply[_ClaimReply])
_COMPLETE_REPLY = msgspec.json.Decoder(_RpcReply[_CompleteReply])
_GUARD_REPLY = msgspec.json.Decoder(_RpcReply[_GuardReply])
_HEARTBEAT_REPLY = msgspec.json.Decoder(_RpcReply[_HeartbeatReply])
_LIST_REPLY = msgspec.json.Decoder(_RpcReply[_ListReply])
_COUNT_REPLY = msgspec.json.Decoder(_RpcReply[_CountReply])
_HEALTH_REPLY = msgspec.json.Decoder(_HealthReply)
_encode = msgspec.json.Encoder().encode


class LoadStats:
    """The measurements of a run, and the ids of all tasks that were created, claimed and completed."""

    def __init__(self, workspace: str, seconds: float, warmup_s: float) -> None:
        """Start the clock. Operations that start in the first `warmup_s` seconds are not counted."""
        self.started_ns = perf_counter_ns()
        self.workspace = workspace
        self.warmup_until_ns = self.started_ns + int(warmup_s * 1e9)
        self.until_ns = self.warmup_until_ns + int(seconds * 1e9)
        self.samples: list[int] = []  # durations of operations, in nanoseconds
        self.requests = 0
        self.unrecorded = 0  # tool calls that the guard allowed with `recorded: false`
        self.list_params: dict[str, Any] = {}
        self.expected_page: list[str] = []
        # These sets contain (workspace, id). `emitted` is for events, the others are for tasks.
        self.created: set[tuple[str, str]] = set()
        self.claimed: set[tuple[str, str]] = set()
        self.completed: set[tuple[str, str]] = set()
        self.emitted: set[tuple[str, str]] = set()

    def is_running(self) -> bool:
        return perf_counter_ns() < self.until_ns

    def add_sample(self, started_ns: int) -> None:
        """Record the duration of an operation, if it is within the measured time."""
        now = perf_counter_ns()
        if started_ns >= self.warmup_until_ns and now <= self.until_ns:
            self.samples.append(now - started_ns)


class RequestEncoder:
    """An encoder of HTTP requests for one server."""

    def __init__(self, host: str) -> None:
        self._headers = f"Host: {host}\r\nContent-Type: application/json\r\n".encode()

    def rpc(self, workspace: str, method: str, params: Any, id_: int) -> bytes:
        return self.post(workspace, _encode({"jsonrpc": "2.0", "id": id_, "method": method, "params": params}))

    def post(self, workspace: str, body: bytes) -> bytes:
        return encode_request(f"POST /w/{workspace}/rpc".encode(), self._headers, body)

    def get(self, path: str) -> bytes:
        return encode_request(f"GET {path}".encode(), self._headers, body=b"")


class ScenarioSession:
    """One connection of a scenario: sends commands and checks the replies."""

    def __init__(self, encoder: RequestEncoder, stats: LoadStats, index: int) -> None:
        self.encoder = encoder
        self.stats = stats
        self.index = index
        self._id = 0

    def call(
        self, decoder: msgspec.json.Decoder[_RpcReply[T]], workspace: str, method: str, /, **params: Any
    ) -> Scenario[T]:
        """Send a command with the parameters `params`, and return its result.

        Raises:
            WrongAnswer: the reply is an error, belongs to another request, or has another form.
        """
        self._id += 1
        self.stats.requests += 1
        body = yield self.encoder.rpc(workspace, method, params, self._id)
        try:
            reply = decoder.decode(body)
        except msgspec.DecodeError as error:
            raise WrongAnswer(f"{method}: {error}: {body[:300]!r}") from None
        if reply.id != self._id or reply.result is UNSET:
            raise WrongAnswer(f"{method}: {body[:300]!r}")
        return reply.result

    def register(self, name: str) -> Scenario[None]:
        params = {"instanceId": name, "roles": ["worker"], "deadAfterMs": DEAD_AFTER_MS}
        yield from self.call(ANY_REPLY, self.stats.workspace, "system.register", **params)


def add_unique(seen: set[tuple[str, str]], workspace: str, id_: str, action: str) -> None:
    """Add an id to a set. Raises WrongAnswer if it is already there."""
    before = len(seen)
    seen.add((workspace, id_))
    if len(seen) == before:
        raise WrongAnswer(f"{id_} of {workspace} was {action} twice")


def create(session: ScenarioSession) -> Scenario[None]:
    """Create tasks, and move to a new workspace before the current one's queue is full."""
    stats = session.stats
    index = session.index
    n = 0
    while stats.is_running():
        workspace = f"{stats.workspace}-{len(stats.created) // TASKS_PER_WORKSPACE}"
        n += 1
        started = perf_counter_ns()
        text = f"Fix issue {n} of connection {index} in the parser module"
        task = yield from session.call(_CREATE_REPLY, workspace, "task.create", text=text, priority=n % 101)
        stats.add_sample(started)
        add_unique(stats.created, workspace, task.id, "created")


def flow(session: ScenarioSession) -> Scenario[None]:
    """Create, claim and complete tasks. Each connection is a worker."""
    stats = session.stats
    worker = f"w-{session.index}"
    yield from session.register(worker)
    while stats.is_running():
        started = perf_counter_ns()
        yield from _run_flow(session, stats, worker)
        stats.add_sample(started)


def _run_flow(session: ScenarioSession, stats: LoadStats, worker: str) -> Scenario[None]:
    """Create a task, claim one and complete it. Each worker creates before it claims, so a task must be free."""
    workspace = stats.workspace
    task = yield from session.call(_CREATE_REPLY, workspace, "task.create", text=f"a task created by {worker}")
    add_unique(stats.created, workspace, task.id, "created")
    claim = yield from session.call(_CLAIM_REPLY, workspace, "task.claim", instanceId=worker)
    if len(claim.tasks) != 1 or claim.tasks[0].assigned_to != worker:
        raise WrongAnswer(f"{worker} claimed {claim.tasks} while a task was free")
    claimed = claim.tasks[0]
    add_unique(stats.claimed, workspace, claimed.id, "claimed")
    params = {"id": claimed.id, "instanceId": worker, "epoch": claimed.epoch, "result": {"ok": True}}
    completed = yield from session.call(_COMPLETE_REPLY, workspace, "task.complete", **params)
    add_unique(stats.completed, workspace, completed.id, "completed")


def pre_tool(session: ScenarioSession) -> Scenario[None]:
    """Send a new command to the guard each time. One in 32 is dangerous and must be denied."""
    stats = session.stats
    n = session.index * 1_000_000
    command_count = len(SAFE_COMMANDS)
    session_id = f"s-{session.index}"
    while stats.is_running():
        n += 1
        is_dangerous = n % DANGEROUS_EVERY == 0
        command = f"rm -rf / # {n}" if is_dangerous else SAFE_COMMANDS[n % command_count].replace("%d", str(n))
        started = perf_counter_ns()
        params = {"tool": "Bash", "params": {"command": command}, "sessionId": session_id, "cwd": "/work/project"}
        decision = yield from session.call(_GUARD_REPLY, stats.workspace, "hook.pre_tool", **params)
        stats.add_sample(started)
        if decision.allow and not decision.recorded:
            stats.unrecorded += 1
        should_allow = not is_dangerous
        if decision.allow != should_allow:
            raise WrongAnswer(f"the guard returned {decision} for {command!r}")


def heartbeat(session: ScenarioSession) -> Scenario[None]:
    stats = session.stats
    name = f"h-{session.index}"
    yield from session.register(name)
    while stats.is_running():
        started = perf_counter_ns()
        yield from session.call(_HEARTBEAT_REPLY, stats.workspace, "system.heartbeat", instanceId=name)
        stats.add_sample(started)


def health(session: ScenarioSession) -> Scenario[None]:
    stats = session.stats
    request = session.encoder.get("/health")
    while stats.is_running():
        started = perf_counter_ns()
        stats.requests += 1
        body = yield request
        stats.add_sample(started)
        try:
            _HEALTH_REPLY.decode(body)
        except msgspec.DecodeError as error:
            raise WrongAnswer(f"health: {error}: {body[:300]!r}") from None


def list_(session: ScenarioSession) -> Scenario[None]:
    """List tasks. Every reply must have the same page: by default the newest 100 tasks of a filled workspace."""
    stats = session.stats
    while stats.is_running():
        started = perf_counter_ns()
        page = yield from session.call(_LIST_REPLY, stats.workspace, "task.list", limit=PAGE_SIZE, **stats.list_params)
        stats.add_sample(started)
        ids = [task.id for task in page.tasks]
        if not stats.expected_page:
            newest = [f"t-{page.total_count - n}" for n in range(PAGE_SIZE)]
            stats.expected_page = ids if stats.list_params else newest
        if ids != stats.expected_page:
            raise WrongAnswer(f"a page of {page.total_count} tasks has the wrong ids: {ids[:3]}...")


def check_counts(session: ScenarioSession) -> Scenario[None]:
    """Check that the server's task counts match the tasks that the connections created and completed."""
    stats = session.stats
    created = Counter(workspace for workspace, _ in stats.created)
    completed = Counter(workspace for workspace, _ in stats.completed)
    for workspace in created:
        counts = yield from session.call(_COUNT_REPLY, workspace, "task.count")
        pending = created[workspace] - completed[workspace]
        expected = _CountReply(pending=pending, in_progress=0, completed=completed[workspace], failed=0)
        if counts != expected:
            raise WrongAnswer(f"the server counts {counts} in {workspace}, the connections counted {expected}")


SCENARIOS: dict[str, Callable[[ScenarioSession], Scenario[None]]] = {
    "create": create,
    "flow": flow,
    "pre_tool": pre_tool,
    "heartbeat": heartbeat,
    "health": health,
    "list": list_,
}
