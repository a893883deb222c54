"""Whatever a team does, and wherever its commands are killed, the merge queue publishes only checked work, once.

The team also amends, rebases and resets what `review merge` has merged, and deletes its clones.

The promise has one exception. A squash by hand *disguises* work if it removes the trailers, and the queue cannot have
the squashed commits to compare with: a command is moving them at that moment, a kill has kept a landing from being
recorded, or the remote's branch is deleted with the squash. Disguised work is not lost either. But it can be submitted
again, or the user can be asked about it.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple
from unittest.mock import AsyncMock
from uuid import uuid4

import pytest
from tests.model.merge_queue import queue_model
from tests.model.merge_queue.queue_model import RandomTeam
from tests.model.merge_queue.simulation import simulate
from tests.support.memory_folder import memory_folder

from claudebench.client.client import Client
from claudebench.client.records.change import CheckResult
from claudebench.work.merge_queue.checking.checks import SeriesChecks
from claudebench.work.merge_queue.refs import LandingRefs
from claudebench.work.merge_queue.view import SeriesReader

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from claudebench.testing import Server
    from claudebench.work.merge_queue.checking.checker import CheckRequest
    from claudebench.work.merge_queue.view import SeriesView

OPERATIONS = 30  # in a run, besides those that interrupt a command
CHECKED = {
    "batch", "conflict", "check failed", "overtaken", "evicted", "reject", "drop", "dashboard merge", "merged all",
    "squash", "edited squash", "branch deleted", "foreign commit", "push", "interruption", "kill",
    "amend", "rebase", "reset", "clone again", "retry",
}  # fmt: skip
_read = SeriesReader.read
_try_once = SeriesChecks.try_once


class QueueFault(NamedTuple):
    """A replaced method, the assertion that it breaks, and a seed that gets there early.

    With `kill_step`, all accidents happen at such a step.
    """

    replacement: tuple[type, str, Any]
    symptom: str
    first_seed: int
    kill_step: str = ""


async def pass_without_check(checks: SeriesChecks, request: CheckRequest) -> CheckResult:
    is_rebuild = "main with" in request.description
    return CheckResult("passed") if is_rebuild else await _try_once(checks, request)


async def read_without_landings(reader: SeriesReader, **options: Any) -> SeriesView:
    view = await _read(reader, **options)
    findings = [finding for finding in view.findings if finding.state != "landed" or not finding.task_id]
    return replace(view, findings=findings)


FAULTS = {
    "a replayed series is not checked": QueueFault((SeriesChecks, "try_once", pass_without_check), "has not passed", 1),
    "an evicted change is not saved": QueueFault((LandingRefs, "save", AsyncMock()), "is lost", 59),
    "a landing just before a kill is not recorded": QueueFault(
        (SeriesReader, "read", read_without_landings), "ran again|repeats|rejected", 38, "before change.record"
    ),
}


@pytest.fixture
def tmp_path(tmp_path: Path) -> Iterator[Path]:
    with memory_folder(fallback=tmp_path) as folder:
        yield folder


def run_seeds(server: Server, folder: Path, seeds: Iterable[int]) -> Counter[str]:
    """Make one run for each seed, and return what they have seen. Even seeds have two clones and a remote."""
    seen: Counter[str] = Counter()
    with pytest.MonkeyPatch.context() as monkeypatch:
        simulate(monkeypatch)
        for seed in seeds:
            with Client(server.url, workspace=uuid4().hex, token=server.operator_token) as client:
                team = RandomTeam(folder / str(seed), client, seed, has_remote=seed % 2 == 0)
                try:
                    team.run(OPERATIONS)
                except Exception as error:
                    error.add_note("\n".join((f"seed {seed}", *team.log)))
                    raise
            seen += team.seen
            shutil.rmtree(folder / str(seed))
    return seen


def test_random_operations_lose_nothing(shared: Server, tmp_path: Path) -> None:
    """Only checked and accepted work is published, none is lost or repeated, and the server agrees with git."""
    assert run_seeds(shared, tmp_path, (22, 31, 46, 47)).keys() >= CHECKED


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(100, 100 + 10 * int(os.environ.get("SOAK_RUNS", "10"))))
def test_many_random_operations_lose_nothing(shared: Server, tmp_path: Path, seed: int) -> None:
    """The same is true in many more runs."""
    run_seeds(shared, tmp_path, [seed])


@pytest.mark.parametrize("name", FAULTS)
def test_the_model_finds_a_planted_fault(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """Each bug breaks the invariant that guards against it."""
    fault = FAULTS[name]
    monkeypatch.setattr(*fault.replacement)
    if fault.kill_step:
        monkeypatch.setattr(queue_model, "ACCIDENT_STEPS", {fault.kill_step: 2})
    # A change to the queue's steps changes what a seed does, so more seeds follow. `^` keeps the log from matching.
    with pytest.raises(AssertionError, match=f"^.*({fault.symptom})"):
        run_seeds(shared, tmp_path, range(fault.first_seed, fault.first_seed + 60, 2))
