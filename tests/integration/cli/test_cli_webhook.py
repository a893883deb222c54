"""`claudebench event webhook`: output, secrets and errors."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.command_line import CommandResult, run_command
from tests.integration.webhook_receiver import is_signed, receiver
from tests.support.tables import for_each_row

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")
DONE, FAILED, USAGE, UNREACHABLE, NOT_FOUND, CONFLICT = range(6)


class Shell:
    """Runs `claudebench event webhook` against one server."""

    def __init__(self, server: Server, cwd: Path) -> None:
        """Set the server and the current folder."""
        self.server = server
        self.cwd = cwd

    async def __call__(self, *args: str, token: bool = True, workspace: str = "default") -> CommandResult:
        """Run a command, with the operator token unless `token` is false."""
        token_option = ("--token-file", str(self.server.data_dir / "token")) if token else ()
        return await run_command(
            self.cwd,
            "event",
            "webhook",
            *args,
            *token_option,
            CLAUDEBENCH_URL=self.server.url,
            CLAUDEBENCH_WORKSPACE=workspace,
        )

    async def json(self, *args: str, token: bool = True) -> Any:
        """Run a command that succeeds and return its JSON output."""
        result = await self(*args, "--json", token=token)
        assert (result.code, result.err) == (DONE, "")
        return json.loads(result.out)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that may send webhooks to this machine."""
    async with serve(tmp_path_factory.mktemp("cli") / "data", "--webhook-allowed-hosts", "127.0.0.1") as running:
        yield running


@pytest.fixture
def shell(server: Server, tmp_path: Path) -> Shell:
    """A shell of the operator."""
    return Shell(server, tmp_path)


async def test_every_webhook_command_works(shell: Shell) -> None:
    """Each `webhook` command works, and the secret is printed only when it is created."""
    async with receiver() as target, shell.server.client() as client:
        args = ("add", target.url, "--events", "x.a.*,task.created", "--events", "x.b.said", "--description", "mine")
        added = await shell.json(*args)
        assert added["secret"].startswith("whsec_")
        tested = await shell("test", added["id"])
        assert "delivered\ttrue\n" in tested.out
        assert "status\t204\n" in tested.out
        await client.call("event.emit", type="x.b.said", subject="one", payload={})
        await eventually(lambda: len(target.requests) == 2)
        rotated = await shell.json("rotate", added["id"], "--keep-seconds", "60")
        listed = await shell("list")
        seen = await shell("list", token=False)
        shown = await shell("show", added["id"])
        removed = await shell.json("remove", added["id"])
        none = await shell("list")

    cells = [added["id"], "enabled", "x.a.*, task.created, x.b.said", "8", target.url, "mine"]
    assert listed.out.splitlines()[1].split("\t") == cells
    assert seen.out.splitlines()[1].split("\t")[4] == f"http://127.0.0.1:{target.port}/***"
    assert {"deadLetters\t0", "state\tenabled"} <= set(shown.out.splitlines())
    assert removed == {"id": added["id"], "removed": True}
    assert len(none.out.splitlines()) == 1
    assert is_signed(target.requests[0], added["secret"])
    for text in (listed.out, seen.out, shown.out, tested.out):
        assert not [each for each in (added["secret"], rotated["secret"]) if each in text]


@for_each_row(
    ("args", "code", "message"),
    [
        (("add", "http://127.0.0.1:9/", "--events", "*"), DONE, ""),
        (("add", "https://10.1.2.3/", "--events", "*"), USAGE, "--webhook-allowed-hosts 10.1.2.3"),
        (("add", "https://169.254.169.254/", "--events", "*"), USAGE, "link-local"),
        (("add", "http://93.184.215.14/", "--events", "*"), USAGE, "needs https"),
        (("add", "https://a:b@127.0.0.1/", "--events", "*"), USAGE, "user name or password"),
        (("add", "https://127.0.0.1/"), USAGE, "--events"),
        (("add", "https://127.0.0.1/", "--events", "task.craeted"), USAGE, "did you mean task.created?"),
        (("add", "https://127.0.0.1/", "--events", "*", "--retries", "101"), USAGE, "--retries"),
        (("show", "wh-99"), NOT_FOUND, "list webhooks with: claudebench event webhook list"),
        (("remove", "wh-99"), NOT_FOUND, "list webhooks with"),
        (("rotate", "99"), USAGE, "ID: must be wh-<number>"),
        (("test", "wh-99"), NOT_FOUND, "list webhooks with"),
    ],
)
async def test_a_failure_says_what_to_do(shell: Shell, args: tuple[str, ...], code: int, message: str) -> None:
    """An error is one line that names the option to correct, with the exit code of its kind."""
    result = await shell(*args, workspace="wrong")
    assert (result.code, message in result.err) == (code, True), result.err
    assert len(result.err.splitlines()) == (code != DONE)


async def test_adding_a_webhook_needs_the_operator_token(shell: Shell) -> None:
    """With another token no webhook is added, and the error names `--token-file`."""
    (shell.cwd / "wrong").write_text("not-the-operator-token")
    wrong = ("--token-file", str(shell.cwd / "wrong"))
    result = await shell("add", "https://127.0.0.1/", "--events", "*", *wrong, token=False)
    assert (result.code, "--token-file" in result.err) == (FAILED, True)


async def test_an_invalid_allowed_host_prevents_the_start(tmp_path: Path) -> None:
    """An invalid `--webhook-allowed-hosts` ends the start with an error that shows the right form."""
    result = await run_command(
        tmp_path, "up", "--data-dir", "data", "--port", "0", "--webhook-allowed-hosts", "http://a.example"
    )
    assert (result.code, result.out) == (USAGE, "")
    assert "--webhook-allowed-hosts contains 'http://a.example', which is neither a host nor a network" in result.err
