"""Fixtures: servers on embedded stores, one for each test that changes it and one for the others of a file."""

from __future__ import annotations

import gc
import os
import signal
import sys
from compileall import compile_dir
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
import structlog
from hypothesis import HealthCheck, is_hypothesis_test, settings
from tests.scripts.private_store import private_store
from tests.support import leftovers, stores, temporary_folders, tiers, time_limit
from tests.support.fork_launcher import ForkLauncher
from tests.support.numbers import restart_numbers
from tests.support.postgres import Postgres, postgres

import claudebench
from claudebench.testing import RawClient, Server, serve
from claudebench.testing.engines import EtcdCluster

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

FAILURE_CHARS_MAX = 2000  # the summary has the whole traceback
OBJECTS_PER_COLLECTION = 20_000  # as in a server
# Set if `claudebench work` runs these tests. They would connect each client to that server instead of a test's.
WORKER_VARIABLES = ("EPOCH", "IN_SANDBOX", "TASK", "TOKEN", "URL", "WORKSPACE")


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """Add `--store`, `--counts` and `--tier`."""
    parser.addoption("--store", choices=stores.ENGINES, help="run all tests on this engine")
    parser.addoption("--counts", choices=("totals", "functions", "write"), help="print or record those of test_counts")
    pluginmanager.register(stores)
    pluginmanager.register(temporary_folders)
    pluginmanager.register(tiers)


def pytest_configure(config: pytest.Config) -> None:
    """Limit tests and their processes, give them a directory for the user's files, and compile everything once.

    Where PYTHONDONTWRITEBYTECODE is set, some 500 processes would repeat the compilation.
    """
    config.pluginmanager.register(time_limit)
    _configure_hypothesis(is_soak=not config.option.markexpr.startswith("not soak"))
    _log_plain_tracebacks()
    # A script's background job ignores SIGINT. Its children would inherit that, and no test could interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.dont_write_bytecode = False  # for the tests, which pytest compiles
    if hasattr(config, "workerinput"):
        # Tests suspend processes. If whatever started the run exits meanwhile, the kernel sends SIGHUP and SIGCONT to
        # their whole process group. It never does so in a group that is alone in its session.
        os.setsid()
    else:
        folder = TemporaryDirectory(prefix="claudebench-config-")
        config.add_cleanup(folder.cleanup)
        os.environ["XDG_CONFIG_HOME"] = folder.name
        for name in WORKER_VARIABLES:
            os.environ.pop(f"CLAUDEBENCH_{name}", None)
        config.add_cleanup(leftovers.mark_run())
        compile_dir(Path(claudebench.__file__).parent, quiet=2)


def _log_plain_tracebacks() -> None:
    """Keep structlog from drawing tracebacks with rich, which takes up to a second for each."""
    *processors, _ = structlog.get_config()["processors"]
    renderer = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback)
    structlog.configure(processors=[*processors, renderer])


def _configure_hypothesis(*, is_soak: bool) -> None:
    """Use a fixed seed and few examples, except in `soak` runs. Examples have no time limit.

    Hypothesis also draws the texts and the numbers from 100 upwards that it finds in our source. A test whose examples
    must not change with the source therefore draws only small numbers, or from a list of under 100 items.
    """
    settings.register_profile(
        "claudebench",
        deadline=None,
        derandomize=not is_soak,
        max_examples=100 if is_soak else 40,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("claudebench")


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let `-m soak` also run the property tests of the default suite, with more and other examples."""
    if item.config.option.markexpr == "soak" and is_hypothesis_test(getattr(item, "obj", str)):
        item.add_marker("soak")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start with the model tests. One of their files takes minutes, and would otherwise run alone at the end."""
    items.sort(key=lambda item: not item.nodeid.startswith("tests/model/"))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Hide modules and tests from the garbage collector, which would stop a test for half a second to visit them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(OBJECTS_PER_COLLECTION)
        gc.enable()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Print each failure immediately, because an interrupted run has no summary."""
    if report.failed:
        print(f"\n{report.nodeid} failed during {report.when}:\n{report.longreprtext[-FAILURE_CHARS_MAX:]}")  # noqa: T201


@pytest.fixture(scope="session", autouse=True)
def forks() -> Iterator[ForkLauncher]:
    """Start servers by forking a process that has imported everything, except where a test requires a fresh one."""
    with ForkLauncher() as Server.launcher:
        yield Server.launcher
    Server.launcher = None


@pytest.fixture(scope="session", autouse=True)
def _inner_pytest_folder(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keep a pytest that a test starts from deleting the folders of earlier runs, which can take minutes."""
    os.environ["PYTEST_DEBUG_TEMPROOT"] = str(tmp_path_factory.mktemp("inner"))


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server for one test."""
    async with serve(tmp_path / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def consensus(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[str]:
    """The URL of an etcd if the test has this engine (`tests/support/consensus.py`), or else ''."""
    if getattr(request, "param", "store") == "store":
        yield ""
        return
    async with EtcdCluster(tmp_path_factory.mktemp("etcd"), nodes=1) as etcd:
        yield etcd.url


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory, consensus: str) -> AsyncIterator[Server]:
    """A server for the tests of a file that use only their own workspace.

    It ends with the file: a server polls each workspace that was used, and 150 of them take a tenth of a processor.
    """
    allowed = ("--webhook-allowed-hosts", "127.0.0.1,hooks.corp.example")
    engine = ("--consensus", consensus) if consensus else ()
    async with serve(tmp_path_factory.mktemp("shared") / "data", *allowed, *engine) as running:
        yield running


@pytest.fixture(autouse=True)
def _first_numbers(request: pytest.FixtureRequest) -> None:
    """Let agents and questions on the shared server begin with `claude-1` and `q-1`, whichever tests ran before."""
    if "shared" in request.fixturenames:
        restart_numbers(request.getfixturevalue("shared"))


@pytest.fixture
async def asking(shared: Server) -> AsyncIterator[RawClient]:
    """A client of the shared server, in a new workspace."""
    async with shared.client(workspace=uuid4().hex) as connected:
        yield connected


@pytest.fixture
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the test's own server."""
    async with server.client() as connected:
        yield connected


@pytest.fixture(scope="module")
def store_socket() -> Iterator[str]:
    """The socket of a private store without persistence."""
    with private_store() as path:
        yield path


@pytest.fixture(scope="session")
def postgresql() -> Iterator[Postgres]:
    """A PostgreSQL server for the session. A test that stops it starts it again."""
    with postgres() as running:
        yield running
