"""Fixtures: a private store of each engine, and a workspace with its own clock for each test."""

from __future__ import annotations

import itertools
from contextlib import ExitStack
from functools import cache
from typing import TYPE_CHECKING

import pytest
from tests.scripts.private_store import private_store
from tests.scripts.script_ledger import Ledger
from tests.support.consensus import Decisions
from tests.support.stores import ENGINE_MARKS, chosen_engines, use_engine

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

_numbers = itertools.count(1)
WHOLE_READ_WITHIN_S = 60.0  # of a workspace with a million keys, beside other tests


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test of a store on all chosen engines, or on the first one if it has the mark `one_store`."""
    if "engine" in metafunc.fixturenames:
        engines = [pytest.param(name, marks=ENGINE_MARKS[name]) for name in chosen_engines(metafunc.config)]
        metafunc.parametrize("engine", engines[:1] if metafunc.definition.get_closest_marker("one_store") else engines)


@pytest.fixture(scope="session")
def socket_of_engine() -> Iterator[Callable[[str], str]]:
    """A function that returns the socket of an engine's store. The store starts on first use, without persistence."""
    with ExitStack() as stores:

        @cache
        def start(engine: str) -> str:
            with pytest.MonkeyPatch.context() as patch:
                use_engine(patch, engine)
                return stores.enter_context(private_store())

        yield start


@pytest.fixture
def store_socket(socket_of_engine: Callable[[str], str], engine: str) -> str:
    """The socket of the store of the test."""
    return socket_of_engine(engine)


@pytest.fixture
async def connection(store_socket: str) -> AsyncIterator[Connection]:
    """A connection with every script loaded. It leaves an empty store, since each check visits all keys."""
    opened = Connection(StoreAddress(socket=store_socket), SCRIPTS, timeout_s=WHOLE_READ_WITHIN_S)
    await opened.open()
    yield opened
    await opened.command("FLUSHALL")
    await opened.close()


@pytest.fixture
async def ledger(connection: Connection) -> AsyncIterator[Ledger]:
    """A new workspace, whose invariants are checked after the test."""
    new_ledger = Ledger(connection, f"w{next(_numbers)}")
    await connection.command("DEL", f"{prefix(NO_WORKSPACE)}numbers")  # of agents and questions
    await new_ledger.begin()
    yield new_ledger
    await new_ledger.check()


@pytest.fixture
async def decisions(ledger: Ledger, consensus: str) -> AsyncIterator[Decisions]:
    """Leader, locks, votes and shared state on the clock of the ledger."""
    engine = Decisions(ledger.connection, consensus, lambda: str(ledger.now_ms))
    yield engine
    await engine.close()
