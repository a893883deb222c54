"""A command that has taken effect never reports `not_done`, at whichever of its steps the store fails."""

from __future__ import annotations

from contextvars import ContextVar
from itertools import count
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.base.identity import OPERATOR
from claudebench.base.settings import load
from claudebench.client.calls import Attempts
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached, Unavailable
from claudebench.server.app import COMMAND_DOCS, COMMANDS, App

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.rpc.command_docs import Example

pytestmark = pytest.mark.asyncio(loop_scope="module")

LEFT_OUT = {
    "pattern.switch",  # it waits for the store until its time limit, which is `unknown`
    "audit.accept",  # it needs a record
    "event.group.drop",  # no command creates a group
}
CHANGES = [
    (command.name, example)
    for command in COMMANDS
    if command.changes and command.name not in LEFT_OUT
    for example in COMMAND_DOCS[command.name].examples[:1]
]
CALLS_LEFT: ContextVar[list[int] | None] = ContextVar("CALLS_LEFT", default=None)
"""The store calls that succeed for a command and the tasks that it starts. The list is emptied when it has ended."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def app(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[App]:
    """A server in this process, whose store fails for a command as `CALLS_LEFT` prescribes."""
    usable = Connection._usable_protocol

    def fail_when_due(connection: Connection) -> Any:
        if left := CALLS_LEFT.get():
            left[0] -= 1
            if left[0] < 0:
                raise Unavailable("the store does not reply", reason="store")
        return usable(connection)

    data_dir = tmp_path_factory.mktemp("outcomes") / "data"
    running = App(load(data_dir=data_dir, database_url="none", webhook_allowed_hosts="127.0.0.1,hooks.corp.example"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Connection, "_usable_protocol", fail_when_due)
        await running.start()
        yield running
        await running.stop()


async def call(app: App, workspace: str, name: str, params: Any, **metadata: str) -> Any:
    """Run a command as the operator."""
    caller = Caller(workspace, OPERATOR, Metadata(**metadata))
    return (await app.dispatcher.dispatch(name, msgspec.json.encode(params), caller)).result


async def read_effects(app: App, workspace: str) -> list[Any]:
    """Return the events of the call that is tested, and what commands change without an event."""
    connection = app.store.connection
    keys = ("halts", "pause", "setlimits", "people")
    entries = await connection.command("XRANGE", prefix(workspace) + KEYS["ev"].tail, "-", "+")
    stored = [await connection.command("DUMP", prefix(NO_WORKSPACE) + KEYS[each].tail) for each in keys]
    return [*stored, *(each for each in entries if "the-tested-call" in str(each))]


@for_each_row(("name", "example"), CHANGES)
async def test_a_command_with_the_outcome_not_done_has_changed_nothing(app: App, name: str, example: Example) -> None:
    """Whichever call of the store is the first to fail, `not_done` is reported only without an effect."""
    for calls in count():
        workspace = uuid4().hex
        left = [calls]
        outcome = "done"
        await app.store.connection.command("DEL", prefix(NO_WORKSPACE) + KEYS["numbers"].tail)  # examples use q-1
        await app.store.connection.command("DEL", prefix(NO_WORKSPACE) + KEYS["people"].tail)
        for given, params in example.given:
            await call(app, workspace, given, params)
        before = await read_effects(app, workspace)
        token = CALLS_LEFT.set(left)
        try:
            await call(
                app, workspace, name, example.params, instance_id=example.instance, correlation_id="the-tested-call"
            )
        except ClaudeBenchError as error:
            outcome = error.outcome
        finally:
            CALLS_LEFT.reset(token)
        has_failed = left.pop() < 0
        after = await read_effects(app, workspace)
        if (subject := name.partition(".")[0]) in {"agent", "delivery"}:  # these concern all workspaces
            await call(app, workspace, f"{subject}.resume", {})

        assert outcome != "not_done" or after == before, f"after {calls} calls"
        if not has_failed:
            assert outcome == "done"
            return


async def test_a_client_does_not_forget_an_attempt_that_may_have_been_applied() -> None:
    """If a reply was lost and the server stays away or is full, the outcome is `unknown`; a refusal keeps its own."""
    attempts = Attempts(3600)
    away = Unavailable("no server answers", retryAfterMs=10**9)
    refusal = Conflict()
    attempts.next_delay_s(Unavailable("the connection was lost", outcome="unknown"), was_reached=True)
    full = LimitReached(reason="disk")
    for error in (away, full, refusal):
        with pytest.raises(ClaudeBenchError):
            attempts.next_delay_s(error, was_reached=True)

    assert (away.outcome, full.outcome, refusal.outcome) == ("unknown", "unknown", "not_done")
