"""Callers that create the same task again and again."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from claudebench.core.rpc import loop_detection
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.rpc.loop_detection import LoopDetector
from claudebench.errors import LimitReached, RateLimited, Unavailable

AGENT = Caller(transport="http", address="10.0.0.1")
TASK = ("build", "nightly")


class Clock:
    """A clock that a test sets."""

    now_s = 0.0

    def __call__(self) -> float:
        """Return the time in seconds."""
        return self.now_s


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def detector(clock: Clock) -> LoopDetector:
    return LoopDetector(clock=clock)


def create(detector: LoopDetector, count: int = 1, caller: Caller = AGENT, task: tuple[str, ...] = TASK) -> None:
    """Create a task `count` times."""
    for _ in range(count):
        with detector.watch(caller, [task]):
            pass


def test_the_31st_equal_task_within_a_minute_is_refused(detector: LoopDetector, clock: Clock) -> None:
    """A caller can create a task 30 times in any 60 seconds, and no more often."""
    create(detector)
    clock.now_s = 59.9
    create(detector, 29)
    with pytest.raises(RateLimited, match="in a loop"):
        create(detector)
    clock.now_s = 60
    create(detector)
    with pytest.raises(RateLimited) as refusal:
        create(detector)

    assert refusal.value.data == {"reason": "loop"}, "without retryAfterMs, clients do not repeat the call"


@pytest.mark.parametrize(
    ("caller", "task"),
    [
        (AGENT, ("build",)),
        (AGENT, ("test", "nightly")),
        (replace(AGENT, workspace="shop"), TASK),
        (replace(AGENT, metadata=Metadata(instance_id="w-1")), TASK),
        (replace(AGENT, transport=""), TASK),
        (replace(AGENT, batch_creator="w-1"), TASK),
    ],
    ids=["labels", "text", "workspace", "caller", "call inside the server", "item of a batch"],
)
def test_other_tasks_do_not_count(detector: LoopDetector, caller: Caller, task: tuple[str, ...]) -> None:
    """Text, labels, workspace and caller belong to a task; calls inside the server and items of batches are exempt."""
    create(detector, 30)

    create(detector, 30, caller, task)


@pytest.mark.parametrize(
    "agent",
    [replace(AGENT, transport="mcp"), replace(AGENT, metadata=Metadata(session_id="s-1"))],
    ids=["tool", "command line"],
)
def test_the_501st_task_of_an_agent_within_an_hour_is_refused(
    detector: LoopDetector, clock: Clock, agent: Caller
) -> None:
    """An agent that changes the title each time is stopped too, also beside a program that creates many more tasks."""
    for number in range(500):
        clock.now_s = number * 7
        create(detector, 1, agent, (f"step {number}",))
    for number in range(loop_detection.KEYS_MAX + 1):
        create(detector, 1, AGENT, (f"file {number}",))
    with pytest.raises(RateLimited, match="500 tasks within an hour"):
        create(detector, 1, agent)
    clock.now_s = 3600

    create(detector, 1, agent)


def test_repetition_of_a_call_does_not_count(detector: LoopDetector) -> None:
    """A call that is repeated with its idempotency key is never refused, since it creates no further task."""
    callers = [replace(AGENT, metadata=Metadata(idempotency_key=f"k-{number}")) for number in range(30)]
    for caller in callers * 2:
        create(detector, 1, caller)
    with pytest.raises(RateLimited):
        create(detector)


def test_only_created_tasks_count(detector: LoopDetector) -> None:
    """A call that changed nothing does not count; one whose outcome is unknown does."""
    for _ in range(40):
        with pytest.raises(LimitReached), detector.watch(AGENT, [TASK]):
            raise LimitReached
    for _ in range(30):
        with pytest.raises(Unavailable), detector.watch(AGENT, [TASK]):
            raise Unavailable(outcome="unknown")
    with pytest.raises(RateLimited):
        create(detector)


def test_all_tasks_of_one_call_count(detector: LoopDetector) -> None:
    """A call that creates several tasks is refused as a whole, and then none of them counts."""
    create(detector, 29)
    with pytest.raises(RateLimited), detector.watch(AGENT, [("other",), TASK, TASK]):
        pass
    create(detector)
    create(detector, 30, task=("other",))


def test_memory_is_bounded(detector: LoopDetector, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the tasks that were created last are remembered."""
    monkeypatch.setattr(loop_detection, "KEYS_MAX", 10)
    create(detector, 30)
    for number in range(9):
        create(detector, task=(str(number),))
    with pytest.raises(RateLimited):
        create(detector)
    for number in range(11):
        create(detector, task=(str(number),))

    create(detector)


def test_detection_can_be_switched_off() -> None:
    """With `--limits off`, a caller can create any number of equal tasks."""
    create(LoopDetector(is_enabled=False), 100)
