"""The time limit of the tests themselves."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.support.time_limit import time_limit

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine

HANGING_TESTS = Path(__file__).parents[1] / "fixtures/hanging_tests.py"
PYTEST = (sys.executable, "-m", "pytest", "-q", "-rA", "-p", "no:cacheprovider", str(HANGING_TESTS))


async def _hang() -> None:
    await asyncio.Event().wait()


async def _hang_in_fixture() -> None:
    async def fixture() -> AsyncIterator[None]:
        await _hang()
        yield

    await anext(fixture())


@pytest.mark.parametrize("test", [_hang, _hang_in_fixture])
def test_a_test_that_hangs_fails_and_names_the_line(test: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """A test that waits for ever fails after the limit, with the line where it waits."""
    line = _hang.__code__.co_firstlineno + 1
    place = re.escape(f"{__file__}:{line} _hang")
    with pytest.raises(pytest.fail.Exception, match=place), time_limit(0.1):
        asyncio.run(test())


def test_a_test_that_ends_in_time_does_not_fail() -> None:
    """A test that ends before the limit passes."""
    with time_limit(0.1):
        asyncio.run(asyncio.sleep(0))


async def test_tests_that_hang_fail_alone() -> None:
    """Wherever a test hangs, it fails with its line, the other tests pass, and the run ends without leftovers."""
    command = [*PYTEST, "-k", "not killed"]
    run = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)

    failed = re.findall(r"^(?:FAILED|ERROR) \S+::(\w+)", run.stdout, re.MULTILINE)
    assert run.returncode == pytest.ExitCode.TESTS_FAILED, run.stdout
    assert set(failed) == set(re.findall(r"def (test_hangs\w+)", HANGING_TESTS.read_text())), run.stdout
    assert re.search(r"hanging_tests.py:\d+ hang$", run.stdout, re.MULTILINE)
    await eventually(lambda: _has_ended(_left_process(run.stdout)))  # a killed process takes a moment to end


async def test_no_process_outlives_a_killed_run() -> None:
    """A process of a test ends when pytest is killed."""
    run = await asyncio.create_subprocess_exec(*PYTEST, "-s", "-k", "leaves or killed", stdout=subprocess.PIPE)
    assert run.stdout
    try:
        left = _left_process((await run.stdout.readuntil(b"waiting")).decode())
        assert not _has_ended(left)
    finally:
        run.kill()
        await run.communicate()
    await eventually(lambda: _has_ended(left))


def _left_process(output: str) -> int:
    return int(re.findall(r"left (\d+)", output)[0])


def _has_ended(pid: int) -> bool:
    try:
        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return True
