"""The steps of the ledger state machine, as Hypothesis strategies: commands of several workers, and passing time."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from itertools import combinations, product
from typing import TYPE_CHECKING, Any

from hypothesis import strategies as st

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.model.ledger_model import LedgerModel, TaskModel

Draw = Any
SESSIONS = ("ann", "bob", "cy")
WORKERS = (*SESSIONS, "dan")
KEYS = ("k1", "k2", "k3")
ROLES = {"ann": (), "bob": ("gpu",), "cy": ("gpu", "py"), "dan": ("gpu",)}
TYPES = {"dan": ("crop", "mail")}
DEAD_AFTER_MS = {"ann": 1_000, "bob": None, "cy": 60_000, "dan": 60_000}
TASKS_MAX = 8
OWNER = "<owner>"
NOW = -1
TASK_SELECTORS: dict[str, Callable[[TaskModel], bool]] = {
    "<first held>": lambda task: task.is_held,
    "<last held>": lambda task: task.is_held,
    "<first ready>": lambda task: task.is_ready,
    "<last finished>": lambda task: task.finished_ms > 0,
}
MINUTE = 60_000
HOUR = 3_600_000


@dataclass(frozen=True)
class LedgerStep:
    """One step. `actor` is the instance that the caller names, `key` its idempotency key."""

    name: str
    args: dict[str, Any] = field(default_factory=dict)
    actor: str = ""
    key: str = ""

    def __repr__(self) -> str:
        arguments = self.args | {name: value_given for name in ("actor", "key") if (value_given := getattr(self, name))}
        return f"{self.name}({', '.join(f'{name}={value!r}' for name, value in arguments.items())})"

    def resolve(self, ledger: LedgerModel) -> LedgerStep:
        """Replace placeholders by the task, the owner and the epoch that they mean at this moment."""
        args = dict(self.args)
        if args.get("n") in TASK_SELECTORS:
            matching = [n for n, task in ledger.tasks.items() if TASK_SELECTORS[args["n"]](task)]
            args["n"] = (matching or [1])[-1 if "last" in args["n"] else 0]
        task = ledger.tasks.get(args.get("n", 0))
        if args.get("worker") == OWNER:
            args["worker"] = task.owner if task else ""
        if args.get("epoch") == NOW:
            args["epoch"] = task.epoch if task else 0
        return replace(self, args=args, actor=args.get("worker", self.actor))


_ATTEMPTS = (1, 2, 3)
_TEXTS = ("a", "ab", "b")
_PRIORITIES = (0, 50, 50, 100)
_REQUIRES = ((), (), (), ("gpu",), ("gpu", "py"), ("py",))
_ORDERS = tuple(
    {"orderBy": by, "order": way} for by in ("createdAt", "updatedAt", "priority") for way in ("asc", "desc")
)
_FILTERS: tuple[dict[str, Any], ...] = (
    {},
    {"status": "pending"},
    {"assignedTo": "bob"},
    {"priority": 50},
    {"priorityMin": 50},
    {"label": "red"},
    {"type": "crop"},
    {"parentId": "t-1"},
)
_SET: tuple[dict[str, Any], ...] = (
    {}, {}, {"priority": 0}, {"priority": 100, "text": "ab"}, {"text": "b"},
    {"metadata": {"x": []}}, {"metadata": {"y": 1}}, {"labels": ("red", "blue")}, {"labels": ()},
)  # fmt: skip
_MOVES = ("in_progress", "in_progress", "completed", "failed", "pending", None)
_OPTIONS: tuple[dict[str, Any], ...] = (
    {}, {}, {}, {"delay": 900}, {"delay": 5_000, "labels": ("red",)}, {"run_in": 3_000}, {"run_in": -5}, {"parent": 1},
    {"type": "crop"}, {"type": "crop", "timeout_ms": 100}, {"type": "mail", "labels": ("blue", "red")},
    {"timeout_ms": 1_000, "retry_delay_ms": 333, "retry_delay_max_ms": 500}, {"timeout_ms": 300},
    {"retry_delay_ms": 1_001, "retry_delay_max_ms": 3_600_000},
)  # fmt: skip
_RESULTS: tuple[dict[str, Any], ...] = ({}, {"result": {"ok": []}}, {"result": 0})

# Each draw costs time, so related values are drawn together.
_numbers = tuple(range(1, TASKS_MAX + 1))
_first, _last, _ready, _finished = TASK_SELECTORS
_workers = st.sampled_from(WORKERS)
_sessions = st.sampled_from(SESSIONS)
_either = st.booleans()
_held = st.sampled_from((*_numbers, *(_first, _last) * 6))
_free = st.sampled_from((*_numbers, *(_ready,) * 8))
_ended = st.sampled_from((*_numbers, *(_finished,) * 8))
_any = st.sampled_from((*_numbers, *(_first, _ready, _finished) * 3))
_fences = st.sampled_from(
    ((OWNER, NOW),) * 6 + ((OWNER, None), ("", None), ("", NOW), (OWNER, 0), ("", 1), (OWNER, 1), (OWNER, 2))
    + tuple((worker, epoch) for worker in WORKERS for epoch in (NOW, None))
)  # fmt: skip
_new = st.sampled_from(list(product(_TEXTS, _PRIORITIES, _REQUIRES, _ATTEMPTS, _OPTIONS)))
_depends_on = st.sampled_from(((), (), (1,), (2,), (3,), (4,), (1, 2), (2, 5), (3, 6), (5, 7)))
_claims = st.sampled_from(list(product((1, 1, 2, 4), (None, None, None, 500, 2_000, 60_000))))
_updates = st.sampled_from([{"status": move} | values for move, values in product(_MOVES, _SET)])
_registrations = st.sampled_from(list(product(WORKERS, (1, 2, 3), ("1", "1", "2", ""))))
_queries = st.sampled_from(
    [each | more | {"limit": limit} for each, more, limit in product(_ORDERS, _FILTERS, (2, 100))]
)
_endings = st.sampled_from(list(product((0, 0, 0, _first, _finished), SESSIONS, ("completed", "failed", "given_back"))))
_times = st.sampled_from((1, 50, 500, 700, 1_500, 7_000))
_jumps = st.sampled_from((-10 * MINUTE, -5, 3_000, 31_000, 16 * MINUTE, 25 * HOUR))
_living = st.sampled_from(tuple(some for size in range(5) for some in combinations(WORKERS, size)))


def _holder(draw: Draw, tasks: st.SearchStrategy[object] = _held) -> dict[str, Any]:
    worker, epoch = draw(_fences)
    return {"n": draw(tasks), "worker": worker, "epoch": epoch}


def _create(draw: Draw, key: str) -> LedgerStep:
    text, priority, requires, attempts, options = draw(_new)
    args = {"text": text, "priority": priority, "requires": requires, "attempts": attempts, **options}
    return LedgerStep("create", {**args, "depends_on": draw(_depends_on)}, key=key)


def _claim(draw: Draw, key: str) -> LedgerStep:
    worker = draw(_workers)
    (claims_max, lease) = draw(_claims)
    return LedgerStep("claim", {"worker": worker, "claims_max": claims_max, "lease": lease}, worker, key)


def _register(draw: Draw, key: str) -> LedgerStep:
    worker, capacity, boot = draw(_registrations)
    spec = {"roles": ROLES[worker], "types": TYPES.get(worker, ()), "capacity": capacity, "boot": boot}
    spec["dead_after_ms"] = DEAD_AFTER_MS[worker]
    return LedgerStep("register", {"instance": worker, **spec}, worker, key)


def _assign(draw: Draw, key: str) -> LedgerStep:
    instance = draw(_workers)
    return LedgerStep(
        "assign", {"n": draw(_free), "instance": instance}, draw(st.sampled_from(("", "", instance))), key
    )


def _next_task(draw: Draw, key: str) -> LedgerStep:
    return LedgerStep(
        "next_task", {"n": draw(st.sampled_from((0, 0, 0, _ready, _first))), "worker": draw(_sessions)}, key=key
    )


def _finish_task(draw: Draw, key: str) -> LedgerStep:
    n, worker, outcome = draw(_endings)
    return LedgerStep("finish_task", {"n": n, "worker": worker, "outcome": outcome}, key=key)


STEPS: dict[str, tuple[int, Callable[[Draw, str], LedgerStep]]] = {
    "create": (3, _create),
    "claim": (5, _claim),
    "next_task": (3, _next_task),
    "finish_task": (3, _finish_task),
    "complete": (3, lambda draw, key: LedgerStep("complete", _holder(draw) | draw(st.sampled_from(_RESULTS)), key=key)),
    "fail": (3, lambda draw, key: LedgerStep("fail", _holder(draw) | {"retryable": draw(_either)}, key=key)),
    "release": (
        1,
        lambda draw, key: LedgerStep("release", _holder(draw) | {"delay": draw(st.sampled_from((0, 700)))}, key=key),
    ),
    "renew": (1, lambda draw, _: LedgerStep("renew", _holder(draw) | {"lease": draw(st.sampled_from((500, 8_000)))})),
    "assign": (2, _assign),
    "unassign": (1, lambda draw, key: LedgerStep("unassign", {"n": draw(_held), "denied": draw(_either)}, key=key)),
    "update": (
        4,
        lambda draw, key: LedgerStep(
            "update", _holder(draw, _any) | {"operator": draw(_either)} | draw(_updates), key=key
        ),
    ),
    "retry": (1, lambda draw, key: LedgerStep("retry", {"n": draw(_ended), "operator": draw(_either)}, key=key)),
    "cancel": (1, lambda draw, key: LedgerStep("cancel", {"n": draw(_any)}, key=key)),
    "delete": (1, lambda draw, key: LedgerStep("delete", {"n": draw(_any)}, key=key)),
    "register": (2, _register),
    "unregister": (1, lambda draw, key: LedgerStep("unregister", {"instance": draw(_workers)}, key=key)),
    "heartbeat": (1, lambda draw, _: LedgerStep("heartbeat", {"instance": draw(_workers)})),
    "get": (1, lambda draw, _: LedgerStep("get", {"n": draw(_any)})),
    "count": (1, lambda *_: LedgerStep("count")),
    "walk": (1, lambda draw, _: LedgerStep("walk", {"params": draw(_queries)})),
    "repeat": (2, lambda draw, _: LedgerStep("repeat", {"key": draw(st.sampled_from(KEYS))})),
    "pass_time": (4, lambda draw, _: LedgerStep("pass_time", {"ms": draw(_times), "living": draw(_living)})),
    "jump": (1, lambda draw, _: LedgerStep("jump", {"ms": draw(_jumps)})),
}
_kinds = st.sampled_from([each for each in product(STEPS, ("",) * 10 + KEYS) for _ in range(STEPS[each[0]][0])])


@st.composite
def steps(draw: Draw) -> LedgerStep:
    """Draw one step, by the weights of `STEPS`; some have an idempotency key."""
    name, key = draw(_kinds)
    return STEPS[name][1](draw, key)
