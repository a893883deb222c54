"""Fixtures for pytest. A project switches them on with `pytest_plugins = ["claudebench.testing.fixtures"]`."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from threading import Event
from uuid import uuid4

import pytest

from claudebench.client import address
from claudebench.client.worker.worker import Worker
from claudebench.testing.server import Server, serve


@pytest.fixture(scope="session")
def claudebench_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A private server for all tests."""
    stack = AsyncExitStack()
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:  # with a factory, the current loop is kept
        yield runner.run(stack.enter_async_context(serve(tmp_path_factory.mktemp("claudebench") / "data")))
        runner.run(stack.aclose())


@pytest.fixture
def run_worker(claudebench_server: Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[Worker], None]]:
    """A function that connects a worker to the workspace of this test, and runs it until the test ends."""
    monkeypatch.setenv(address.URL_VARIABLE, claudebench_server.url)
    monkeypatch.setenv(address.WORKSPACE_VARIABLE, uuid4().hex)
    monkeypatch.delenv(address.TOKEN_VARIABLE, raising=False)
    monkeypatch.delenv(address.TOKEN_FILE_VARIABLE, raising=False)

    def run(worker: Worker) -> None:
        """Replace the worker's cached clients by ones for the test server, and run it in a thread."""
        private = Worker()  # takes its connection from the variables set above
        stop = Event()
        for name in ("client", "async_client"):
            monkeypatch.setitem(vars(worker), name, stack.enter_context(closing(getattr(private, name))))
        monkeypatch.setitem(vars(worker), "_connection", private._connection)  # noqa: SLF001 - of this project
        thread = stack.enter_context(ThreadPoolExecutor(1))
        # Callbacks run in reverse order: set `stop`, then wait for the thread and raise its error.
        stack.callback(thread.submit(asyncio.run, _run_until(worker, stop)).result)
        stack.callback(stop.set)

    with ExitStack() as stack:
        yield run


async def _run_until(worker: Worker, stop: Event) -> None:
    running = asyncio.create_task(worker.run_async())
    await asyncio.to_thread(stop.wait)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
