"""What an agent gets from the logs of failed jobs.

`job_logs` has the real output of four test runners. In each project, passing tests print errors before the one failure,
and many passing tests or a coverage table follow it.
"""

from __future__ import annotations

import os
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from tests.support.tables import for_each_row

from claudebench.work.domains.changes.store import _read_failures
from claudebench.work.forge.api.model import CiJob
from claudebench.work.forge.api.rest import _clean_log
from claudebench.work.forge.pulls.failures import EXCERPTS_BYTES_MAX, JOBS_MAX, describe_failed_jobs
from claudebench.work.merge_queue.screening.matching import SecretMatcher
from claudebench.work.worktrees.failure_logs import LOG_BYTES_MAX, FailureLogs

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.records.change import FailedRun

FAILED_TESTS = {
    "pytest": "test_b_prices.py::test_rounds_half_up",
    "jest": "rounds half up",
    "vitest": "prices > adds the tax",
    "cargo": "prices::applies_discount",
}
SECRET = "ghp_" + "a1B2c3" * 6


async def describe(runners: Sequence[str], logs: FailureLogs) -> list[FailedRun]:
    """Return the failures of one job for each runner, whose logs are framed as by GitHub Actions."""

    async def read_log(job: CiJob) -> str:
        output = (Path(__file__).with_name("job_logs") / f"{job.name}.txt").read_text()
        lines = [SECRET, *output.splitlines(), "##[error]Exit code 1.", *["Cleaning up"] * 1_000]
        return _clean_log("".join(f"2026-01-01T10:00:00.1234567Z {line}\n" for line in lines).encode())

    forge: Any = SimpleNamespace(read_log=read_log)
    jobs = [CiJob(id=name, key=name, name=name, state="failed", url="", summary="") for name in runners]
    feedback = await describe_failed_jobs(forge, "0" * 40, jobs, logs, SecretMatcher({}).mask)
    return feedback.failures


@for_each_row("runners", [*combinations(FAILED_TESTS, 3), tuple(FAILED_TESTS) * (JOBS_MAX // 4)])
async def test_each_excerpt_names_a_failed_test(tmp_path: Path, runners: Sequence[str]) -> None:
    """The jobs share the space equally, and neither harmless errors nor clean-up steps displace a failure."""
    failures = await describe(runners, FailureLogs(tmp_path))

    assert [failure.job for failure in failures if FAILED_TESTS[failure.job] in failure.output] == list(runners)
    assert all(failure.output.endswith("Exit code 1.") for failure in failures)
    assert sum(len(failure.output.encode()) for failure in failures) <= EXCERPTS_BYTES_MAX


async def test_the_whole_log_is_kept_without_secrets(tmp_path: Path) -> None:
    """It has the first line and the last."""
    logs = FailureLogs(tmp_path)
    [failure] = await describe(["jest"], logs)
    lines = logs.read(failure.log_id).splitlines()
    assert (lines[0], lines[-1]) == ("***", "Cleaning up")


def test_a_log_that_is_cut_has_no_half_secret() -> None:
    """A note replaces its first line."""
    log = _clean_log(f"{SECRET[9:]}\n".encode().ljust(LOG_BYTES_MAX, b"x"))
    assert log.partition("\n")[0].endswith("its start is missing]")


def test_only_recent_logs_can_be_read(tmp_path: Path) -> None:
    """A new log deletes the old ones, and an id from the server cannot name another file."""
    logs = FailureLogs(tmp_path)
    old = logs.save(b"old")
    os.utime(next(tmp_path.glob(f"*/{old}")), (0, 0))
    (tmp_path / "config").write_text("private")
    new = logs.save(b"new")
    assert [logs.read(log_id) for log_id in (old, new, "../config")] == ["", "new", ""]


def test_the_log_of_an_older_version_still_opens() -> None:
    """It was stored as one text, whatever its first byte."""
    for text in ("Failed job: test\n1 failed", "7", "\u0700 failed"):
        assert [failure.output for failure in _read_failures(text.encode())] == [text]
