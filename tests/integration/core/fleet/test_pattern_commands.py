"""The commands and the command line for delivery strategies: current state, switchover, history and shares."""

from __future__ import annotations

import asyncio
import os
import pty
import sys
from collections import Counter
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.integration.switchover_worker import ALL_SCRIPTS, create_reconciler, key_of

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Conflict, InvalidParams, NotFound, Unauthorized
from claudebench.server.app import COMMANDS
from claudebench.testing import RawClient, Server, eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.command_line import CommandResult

pytestmark = pytest.mark.asyncio(loop_scope="module")
DONE, FAILED, USAGE, UNREACHABLE, NOT_FOUND, CONFLICT = range(6)


@pytest_asyncio.fixture(loop_scope="module")
async def operator(shared: Server) -> AsyncIterator[RawClient]:
    """An operator in its own workspace."""
    async with shared.client(workspace=uuid4().hex, token=shared.operator_token) as connected:
        yield connected


def workspace_of(client: RawClient) -> str:
    """Return the workspace of a client."""
    return client.path.removeprefix("/w/").removesuffix("/rpc")


@asynccontextmanager
async def participants(server: Server, workspace: str, *names: str) -> AsyncIterator[Connection]:
    """Add processes as participants of the component for the length of a block."""
    connection = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")), ALL_SCRIPTS)
    await connection.open()
    tasks = [asyncio.create_task(create_reconciler(connection, workspace, name).run()) for name in names]
    try:
        yield connection
    finally:
        for task in tasks:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
        await connection.close()


async def events_component(client: RawClient) -> dict[str, Any]:
    """Return the state of the component `events`."""
    (found,) = (await client.call("pattern.get", component="events"))["components"]
    return dict(found)


async def wait_until_running(client: RawClient, strategy: str, *names: str) -> None:
    """Wait until the named processes run a strategy."""

    async def is_running() -> bool:
        view = await events_component(client)
        running = {each["process"] for each in view["participants"] if each["state"] == "running"}
        return view["strategy"] == strategy and running >= set(names)

    await eventually(is_running)


async def test_switchover_completes(shared: Server, operator: RawClient) -> None:
    """A switchover reaches every process and returns the position of its last event."""
    async with participants(shared, workspace_of(operator), "a", "b"):
        await wait_until_running(operator, "hybrid", "a", "b")
        result = await operator.call("pattern.switch", component="events", to="B")
        position = operator.position
        view = await events_component(operator)

    assert result.pop("tookMs") >= 0
    assert result == {"component": "events", "from": "hybrid", "to": "distributed", "outcome": "completed"}
    assert {name: view[name] for name in ("strategy", "epoch", "phase")} == {
        "strategy": "distributed", "epoch": 2, "phase": "steady"
    }  # fmt: skip
    assert {"a", "b"} <= {each["process"] for each in view["participants"] if each["state"] == "running"}
    assert "leader" not in view
    steps = (await operator.call("pattern.history"))["steps"]
    assert [(each["step"], each["from"], each["to"], each["epoch"]) for each in steps] == [
        ("started", "hybrid", "distributed", 1),
        ("switched", "hybrid", "distributed", 2),
        ("completed", "hybrid", "distributed", 2),
    ]
    assert (steps[-1]["id"], {each["role"] for each in steps}) == (position, {"operator"})


async def test_failed_switchover_returns_its_reason(shared: Server, operator: RawClient) -> None:
    """A failed switchover is rolled back; its reason is in the reply, the state and the history."""
    async with participants(shared, workspace_of(operator), "a", "b") as connection:
        await wait_until_running(operator, "hybrid", "a", "b")
        await connection.command("SADD", key_of(workspace_of(operator), "faults"), "b verify centralized")
        result = await operator.call("pattern.switch", component="events", to="A")
        view = await events_component(operator)

    reason = "b failed: RuntimeError: cannot verify with ***"
    assert (result["outcome"], result["reason"], view["reason"], view["strategy"]) == (
        "rolled_back", reason, reason, "hybrid"
    )  # fmt: skip
    steps = (await operator.call("pattern.history", component="events"))["steps"]
    assert [(each["step"], each.get("reason")) for each in steps[-2:]] == [
        ("rolling_back", reason),
        ("rolled_back", reason),
    ]


async def test_switchover_needs_the_operator_token(shared: Server, operator: RawClient) -> None:
    """Starting a switchover needs the operator token; reading the state and the history does not."""
    async with shared.client(workspace=workspace_of(operator)) as client:
        with pytest.raises(Unauthorized):
            await client.call("pattern.switch", component="events", to="A")
        assert (await events_component(client))["epoch"] == 0
        assert (await client.call("pattern.history"))["steps"] == []


async def test_invalid_switchovers_are_refused(operator: RawClient) -> None:
    """Unknown components and strategies, the current strategy and invalid limits are refused."""
    with pytest.raises(Conflict, match="in force already"):
        await operator.call("pattern.switch", component="events", to="hybrid")
    for name in ("pattern.get", "pattern.history"):
        with pytest.raises(NotFound) as caught:
            await operator.call(name, component="event")
        assert caught.value.data["nearest"] == "events"
    with pytest.raises(NotFound):
        await operator.call("pattern.switch", component="event", to="A")
    invalid: tuple[dict[str, Any], ...] = (
        {"component": "events", "to": "D"},
        {"component": "events"},
        {"to": "A"},
        {"component": "", "to": "A"},
        {"component": "events\n", "to": "A"},
        {"component": "e" * 41, "to": "A"},
        {"component": "events", "to": "A", "timeoutMs": 99},
        {"component": "events", "to": "A", "timeoutMs": 600_001},
        {"component": "events", "to": "A", "force": True},
    )
    for params in invalid:
        with pytest.raises(InvalidParams):
            await operator.call("pattern.switch", **params)
    for params in ({"after": "yesterday"}, {"limit": 0}, {"limit": 1001}):
        with pytest.raises(InvalidParams):
            await operator.call("pattern.history", **params)
    view = await events_component(operator)
    assert (view["epoch"], view["strategy"]) == (0, "hybrid")


async def test_repeated_switchover_starts_once(operator: RawClient) -> None:
    """A repeated switchover with the same key is refused with the position of the first one."""
    metadata = {"idempotencyKey": "k"}
    await operator.call("pattern.switch", metadata, component="events", to="A")
    await operator.call("pattern.switch", component="events", to="B")
    with pytest.raises(Conflict, match="already started a switchover") as caught:
        await operator.call("pattern.switch", metadata, component="events", to="A")

    steps = (await operator.call("pattern.history"))["steps"]
    assert (caught.value.outcome, caught.value.data["position"]) == ("done", steps[0]["id"])
    assert (await events_component(operator))["strategy"] == "distributed"
    assert len(steps) == 6
    assert (await operator.call("pattern.switch", component="events", to="C"))["outcome"] == "completed"


async def test_history_has_pages(operator: RawClient) -> None:
    """Each page of the history continues after the previous one and skips other events."""
    for to in ("A", "B"):
        await operator.call("pattern.switch", component="events", to=to)
        await operator.call("task.create", text="between")
    pages = []
    after = ""
    while True:
        page = await operator.call("pattern.history", limit=2, after=after)
        pages.append([each["step"] for each in page["steps"]])
        after = page["nextAfter"]
        if not page["hasMore"]:
            break

    steps = ["started", "switched", "completed"]
    assert [step for page in pages for step in page] == [*steps, *steps]
    assert max(map(len, pages)) == 2


async def test_shares_are_counted(operator: RawClient) -> None:
    """Each command counts once by pattern and once by consistency, next to the share in the assessment."""
    shares = await operator.call("pattern.shares")

    for label, rows in shares.items():
        name = label.removesuffix("s")
        assert {each["label"]: each["commands"] for each in rows if each["commands"]} == Counter(
            str(getattr(command, name)) for command in COMMANDS
        )
        assert sum(each["share"] for each in rows) == pytest.approx(1, abs=0.001)
    assert [each.get("assessmentShare") for each in shares["patterns"]] == [0.52, 0.19, 0.29]
    assert [each.get("assessmentShare") for each in shares["consistency"]] == [0.6, None, 0.25, 0.15]


class Shell:
    """Runs the command line with the URL, the workspace and the operator token of a test."""

    def __init__(self, server: Server, cwd: Path, workspace: str) -> None:
        """Set the environment variables of the command line."""
        self.cwd = cwd
        self.variables = {
            "CLAUDEBENCH_URL": server.url,
            "CLAUDEBENCH_WORKSPACE": workspace,
            "CLAUDEBENCH_TOKEN": server.operator_token,
        }

    async def __call__(self, *arguments: str, **variables: str) -> CommandResult:
        """Run a command line."""
        return await run_command(self.cwd, *arguments, environment=self.variables | variables)

    async def on_a_terminal(self, *arguments: str) -> str:
        """Run a command line on a terminal and return its output."""
        reader, terminal = pty.openpty()
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "claudebench", *arguments,
            env={**os.environ, **self.variables, "TERM": "xterm", "COLUMNS": "120"}, stdout=terminal, stderr=terminal,
        )  # fmt: skip
        assert await process.wait() == DONE
        os.close(terminal)
        output = os.read(reader, 20_000).decode()
        os.close(reader)
        return output


@pytest.fixture
def shell(shared: Server, operator: RawClient, tmp_path: Path) -> Shell:
    """A shell in the workspace of this test."""
    return Shell(shared, tmp_path, workspace_of(operator))


async def test_command_line_runs_switchovers(shared: Server, operator: RawClient, shell: Shell) -> None:
    """The command line exits with 1 after a rolled back switchover and with 5 after a conflict."""
    await operator.call("task.create", text="creates the workspace")
    async with participants(shared, workspace_of(operator), "a", "b") as connection:
        await wait_until_running(operator, "hybrid", "a", "b")
        shown = await shell("server", "pattern", "show")
        switched = await shell("server", "pattern", "switch", "events", "A")
        again = await shell("server", "pattern", "switch", "events", "A")
        await connection.command("SADD", key_of(workspace_of(operator), "faults"), "b verify distributed")
        failed = await shell("server", "pattern", "switch", "events", "B", "--json")
        listed = await shell("server", "pattern", "history")

    lines = [line.split("\t") for line in shown.out.splitlines()]
    assert lines[0][:6] == ["component", "strategy", "epoch", "phase", "process", "state"]
    assert {("a", "running"), ("b", "running")} <= {(line[4], line[5]) for line in lines[1:]}
    assert (switched.code, "outcome\tcompleted" in switched.out, switched.err) == (DONE, True, "")
    assert (again.code, "in force already" in again.err) == (CONFLICT, True)
    assert (failed.code, '"outcome": "rolled_back"' in failed.out) == (FAILED, True)
    assert [line.split("\t")[3] for line in listed.out.splitlines()[1:]] == [
        "started", "switched", "completed", "started", "switched", "rolling_back", "rolled_back"
    ]  # fmt: skip


async def test_command_line_exit_codes(shell: Shell) -> None:
    """Unknown components, unknown strategies, a wrong token and a missing server have their exit codes."""
    unknown, invalid, unauthorised, unreachable = await asyncio.gather(
        shell("server", "pattern", "switch", "event", "A"),
        shell("server", "pattern", "switch", "events", "D"),
        shell("server", "pattern", "switch", "events", "A", CLAUDEBENCH_TOKEN="not-the-operator-token"),
        shell("server", "pattern", "switch", "events", "A", CLAUDEBENCH_URL="http://127.0.0.1:1"),
    )

    assert (unknown.code, "events" in unknown.err) == (NOT_FOUND, True)
    assert (invalid.code, unauthorised.code, unreachable.code) == (USAGE, FAILED, UNREACHABLE)


async def test_shares_are_shown(operator: RawClient, shell: Shell) -> None:
    """The shares are lines of text in a pipe and bars on a terminal."""
    await operator.call("task.create", text="creates the workspace")
    piped = await shell("server", "pattern", "shares")
    shown = await shell.on_a_terminal("server", "pattern", "shares")

    assert piped.code == DONE
    assert ["A centralized", "52%"] in [line.split("\t")[::3] for line in piped.out.splitlines()]
    assert "\u2588" not in piped.out
    assert "\u2588" in shown


async def test_terminal_shows_progress(shared: Server, operator: RawClient, shell: Shell) -> None:
    """A terminal shows the progress of a running switchover."""
    async with participants(shared, workspace_of(operator), "a", "b") as connection:
        await wait_until_running(operator, "hybrid", "a", "b")
        await connection.command("SADD", key_of(workspace_of(operator), "faults"), "b hang drain")
        shown = await shell.on_a_terminal("server", "pattern", "switch", "events", "A")

    assert "hybrid -> centralized: draining, " in shown
    assert "completed" in shown
