"""The option `--tier`, and the mark `needs` for tests that run a system program.

The first tier needs only Git and Python. It consists of the tests in `FIRST_TIER_FOLDERS`, except those with one of the
`SECOND_TIER_MARKS`. The second tier is every other test, so each test belongs to exactly one tier.

With `--tier`, a test fails if a program that it needs is missing. Without that option, the test is skipped.
"""

from __future__ import annotations

import shutil
import sys
from functools import cache
from pathlib import Path

import pytest
from tests.support import postgres

from claudebench.testing.faults import find_clock_library
from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem

TESTS = Path(__file__).parents[1]
FIRST_TIER_FOLDERS = (
    TESTS / "unit",
    TESTS / "scripts",  # each Lua script, in a real store
    TESTS / "contract",  # the commands of the 2025 contract, on real servers
    TESTS / "integration/work/merge_queue",  # real landings, and `claudebench work` as a whole
)
SECOND_TIER_MARKS = ("needs", "one_store")
LINUX_ONLY = ("bwrap", "libfaketime")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--tier`."""
    parser.addoption("--tier", choices=("first", "second", "all"), help="run one tier of tests, or both")


def pytest_report_header(config: pytest.Config) -> str | None:
    """Print the rule that selects the first tier."""
    if config.option.tier != "first":
        return None
    folders = ", ".join(str(folder.relative_to(TESTS.parent)) for folder in FIRST_TIER_FOLDERS)
    return f"first tier: {folders}; except the marks {' and '.join(SECOND_TIER_MARKS)}"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the first tier from importing the other folders, which would take seconds in each worker."""
    leads_to_folder = any(folder.is_relative_to(collection_path) for folder in FIRST_TIER_FOLDERS)
    if config.option.tier == "first" and not leads_to_folder and not _is_in_first_folders(collection_path):
        return True
    return None  # pytest's own rules decide


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of the other tier."""
    if config.option.tier in {"first", "second"}:
        config.hook.pytest_deselected(items=[item for item in items if _find_tier(item) != config.option.tier])
        items[:] = [item for item in items if _find_tier(item) == config.option.tier]


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests that use the fixture `postgresql`."""
    if "postgresql" in getattr(item, "fixturenames", ()):
        item.add_marker(postgres.needs_postgresql)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail or skip a test before its fixtures start, if it needs a program that is missing."""
    for mark in item.iter_markers("needs"):
        (program,) = mark.args
        if program in LINUX_ONLY and sys.platform != "linux":
            pytest.skip(f"{program} needs Linux")
        if not _is_installed(program):
            stop = pytest.fail if item.config.option.tier else pytest.skip
            stop(f"{program} is missing; `scripts/test --all` names the packages to install")
        if program == "bwrap" and _find_sandbox_problem():  # such as a system that forbids user namespaces
            pytest.skip(str(_find_sandbox_problem()))


def _is_in_first_folders(path: Path) -> bool:
    return any(path.is_relative_to(folder) for folder in FIRST_TIER_FOLDERS)


def _find_tier(item: pytest.Item) -> str:
    is_excepted = any(item.get_closest_marker(name) for name in SECOND_TIER_MARKS)
    return "first" if _is_in_first_folders(item.path) and not is_excepted else "second"


@cache
def _is_installed(program: str) -> bool:
    if program == "libfaketime":
        return bool(find_clock_library())
    if program == "initdb":  # Debian puts it on no PATH
        return bool(postgres.find_program(program))
    return bool(shutil.which(program))


_find_sandbox_problem = cache(find_sandbox_problem)
