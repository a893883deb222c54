"""The task, event, instance and command groups of the command line: output as text and JSON, and exit codes."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import secrets
import signal
import sys
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
import pytest_asyncio
from tests.integration.command_line import ENDED_WITHIN_S, CommandResult, run_command
from tests.scripts.server_load import store_of
from tests.support.stream_server import stream_server
from tests.support.tables import for_each_row

from claudebench.cli.main import app
from claudebench.cli.parsing.request_options import RequestCommand, _request_fields
from claudebench.core.log.cursors import Cursors
from claudebench.server.app import COMMANDS
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

DONE, FAILED, USAGE, UNREACHABLE, NOT_FOUND, CONFLICT = range(6)
NOWHERE = "http://127.0.0.1:1"
STEPS: list[tuple[str, dict[str, Any]]] = [
    ("create wr\x1bite --priority 70 --requires docs --metadata a=1", {"id": "t-1", "priority": 70}),
    ("get t-1", {"text": "wr\x1bite", "requires": ["docs"], "metadata": {"a": 1}}),
    ("update t-1 --priority 80 --metadata ticket=42", {"priority": 80, "metadata": {"a": 1, "ticket": 42}}),
    ("assign t-1 w", {"taskId": "t-1", "instanceId": "w"}),
    ("unassign t-1", {"status": "pending", "epoch": 2}),
    ("claim w --lease 60s", {}),
    ("renew t-1 --instance-id w --epoch 3", {"status": "in_progress"}),
    ("release t-1 --instance-id w", {"status": "pending"}),
    ("update t-1 --status in_progress --instance-id w", {"status": "in_progress"}),
    ("fail t-1 --instance-id w --error red", {"id": "t-1", "status": "failed"}),
    ("retry t-1", {"status": "pending", "attempts": 0}),
    ("update t-1 --status in_progress --instance-id w", {"assignedTo": "w"}),
    ('complete t-1 --instance-id w --result {"ok":[0]}', {"id": "t-1", "status": "completed"}),
    ("get t-1", {"result": {"ok": [0]}}),
    ("delete t-1", {"id": "t-1", "deleted": True}),
]  # fmt: skip


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


class Shell:
    """Runs commands against one server and workspace."""

    def __init__(self, server: Server, cwd: Path, workspace: str) -> None:
        """Set the server, the current folder and the workspace."""
        self.server = server
        self.cwd = cwd
        self.workspace = workspace

    async def __call__(self, *args: str) -> CommandResult:
        """Run a command."""
        return await run_command(self.cwd, *args, CLAUDEBENCH_URL=self.server.url, CLAUDEBENCH_WORKSPACE=self.workspace)

    async def json(self, *args: str) -> Any:
        """Run a command that succeeds and return its JSON output."""
        result = await self(*args, "--json")
        assert (result.code, result.err) == (DONE, "")
        return json.loads(result.out)

    async def call(self, command: str, **params: Any) -> Any:
        """Call the server directly."""
        async with self.server.client(workspace=self.workspace) as client:
            return await client.call(command, **params)


@pytest.fixture
def shell(server: Server, tmp_path: Path, request: pytest.FixtureRequest) -> Shell:
    """A shell with a workspace named after the test."""
    name = "".join(each if each.isalnum() else "-" for each in request.node.name.lower())
    return Shell(server, tmp_path, name[-40:])


def _as_lines(expected: dict[str, Any]) -> list[str]:
    shown = {
        name: value if isinstance(value, str) else json.dumps(value).strip("[]").replace('["docs"]', "docs")
        for name, value in expected.items()
    }
    return [f"{name}\t{text}".replace("\x1b", "\\x1b").replace('"docs"', "docs") for name, text in shown.items()]


@pytest.mark.parametrize("form", ["json", "lines"])
async def test_every_task_command_works(shell: Shell, form: str) -> None:
    """Each `task` command works and prints the reply as JSON or as lines."""
    await shell.call("system.register", instanceId="w", roles=["docs"], deadAfterMs=600_000)
    for step, expected in STEPS:
        command, *args = step.split()
        result = await shell("task", command, *args, *(["--json"] if form == "json" else []))
        assert (result.code, result.err) == (DONE, ""), step
        if form == "json":
            assert expected.items() <= json.loads(result.out).items(), step
        elif command == "create":
            assert result.out == "t-1\n"
        elif command == "retry":
            assert result.out == "t-1 is back in the queue.\n"
        else:
            assert not [line for line in _as_lines(expected) if f"{line}\n" not in result.out], step


async def test_a_list_shows_what_a_task_waits_for(shell: Shell) -> None:
    """`task list` names the open dependencies of a task, and marks a task that a failed one blocks."""
    for text, depends_on in (("a", ()), ("b", ()), ("c", ("t-1", "t-2")), ("d", ("t-2",)), ("e", ("t-1",))):
        await shell.call("task.create", text=text, dependsOn=list(depends_on))
    await shell.call("task.update", id="t-1", updates={"status": "completed"})
    await shell.call("task.create", text="f", dependsOn=[f"t-{n}" for n in range(1, 6)])
    await shell.call("task.update", id="t-4", updates={"status": "failed"})

    listed = await shell("task", "list", "--order", "asc")

    assert [line.split("\t")[1] for line in listed.out.splitlines()[1:]] == [
        "completed",
        "pending",
        "pending, waits for t-2",
        "failed",
        "pending",
        "pending, blocked by t-2, t-3, t-4, 1 more",
    ]


async def test_lists_are_paged(shell: Shell) -> None:
    """`task list` prints one page and counts the rest; `--all` prints every page."""
    for number in range(5):
        await shell.call("task.create", text=f"task {number}")
    page, many, whole, both, events, log = await asyncio.gather(
        shell("task", "list", "--limit", "2", "--order", "asc"),
        shell("task", "list", "--limit", "5000"),
        shell("task", "list", "--limit", "2", "--all"),
        shell.json("task", "list", "--limit", "2", "--all"),
        shell.json("event", "list", "--limit", "2", "--all", "--types", "task.created"),
        shell("event", "list", "--limit", "2"),
    )

    assert [line.split("\t")[0] for line in page.out.splitlines()] == ["id", "t-1", "t-2"]
    assert "2 of 5" in page.err
    assert (len(many.out.splitlines()), many.err) == (6, "")
    assert (len(whole.out.splitlines()), whole.err) == (6, "")
    assert ([task["id"] for task in both["tasks"]], both["hasMore"]) == (["t-5", "t-4", "t-3", "t-2", "t-1"], False)
    assert [event["subject"] for event in events["events"]] == ["t-1", "t-2", "t-3", "t-4", "t-5"]
    assert ["task.created" in line for line in log.out.splitlines()] == [False, True, True]
    assert f"--after {log.out.splitlines()[-1].split()[0]}" in log.err


async def test_claim_lists_the_claimed_tasks(shell: Shell) -> None:
    """`task claim` lists the claimed tasks with their deadline; if there is none, it succeeds and says so."""
    await shell.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
    await shell.call("task.create", text="one")
    got = await shell("task", "claim", "w")
    none, answer = await asyncio.gather(shell("task", "claim", "w"), shell.json("task", "claim", "w"))

    id_, epoch, priority, deadline, text = got.out.splitlines()[1].split("\t")
    assert (got.code, id_, epoch, priority, text) == (DONE, "t-1", "1", "50", "one")
    assert datetime.fromisoformat(deadline) > datetime.now(UTC)
    assert (none.code, none.out, "no task is available" in none.err) == (DONE, "", True)
    assert answer == {"claimed": False, "tasks": []}


async def test_instances_are_listed_and_shown(shell: Shell) -> None:
    """`instance list` lists the instances; `fleet instance show` adds the tasks that the instance holds."""
    await shell.call("system.register", instanceId="worker-1", roles=["docs"], deadAfterMs=600_000)
    for number in range(2):
        await shell.call("task.create", text=f"task {number}")
        await shell.call("task.claim", instanceId="worker-1")
    await shell.call("task.complete", id="t-1", instanceId="worker-1")
    table, listed, shown, output, wrong = await asyncio.gather(
        shell("fleet", "instance", "list"),
        shell.json("fleet", "instance", "list"),
        shell("fleet", "instance", "show", "worker-1"),
        shell.json("fleet", "instance", "show", "worker-1"),
        shell("fleet", "instance", "show", "worker-2"),
    )

    assert table.out.splitlines()[1].split("\t") == ["worker-1", "ACTIVE", "1", "10", "1", "docs"]
    assert [each["instanceId"] for each in listed["instances"]] == ["worker-1"]
    assert ("tasks\tt-2\n" in shown.out, [task["id"] for task in output["tasks"]]) == (True, ["t-2"])
    assert (wrong.code, "did you mean worker-1?" in wrong.err) == (NOT_FOUND, True)


async def test_any_command_can_be_called(shell: Shell) -> None:
    """`command call` accepts JSON, key=value arguments and standard input."""
    by_words = await shell.json("command", "call", "task.create", "text=12", "priority=7", "metadata.a.b=[1]")
    by_json = await shell.json("command", "call", "task.update", '{"id": "t-1", "updates": {"text": "13"}}')
    by_input = await run_command(
        shell.cwd, "command", "call", "task.get", "-", "--json",
        given=b'{"id": "t-1"}', CLAUDEBENCH_URL=shell.server.url, CLAUDEBENCH_WORKSPACE=shell.workspace,
    )  # fmt: skip
    plain = await shell("command", "call", "task.get", "id=t-1")

    assert (by_words["text"], by_words["priority"], by_words["metadata"]) == ("12", 7, {"a": {"b": [1]}})
    assert by_json["text"] == "13"
    assert json.loads(by_input.out) == json.loads(plain.out) == by_json
    assert plain.out.startswith("{\n  ")


async def test_commands_are_listed(shell: Shell) -> None:
    """`command list` lists every command of the server; `--json` adds the parameters."""
    table, listed = await asyncio.gather(shell("command", "list"), shell.json("command", "list"))

    names = {command.name for command in COMMANDS}
    assert {line.split("\t")[0] for line in table.out.splitlines()[1:]} == names
    assert {method["name"] for method in listed if "params" in method} == names


@for_each_row(
    ("line", "code", "message"),
    [
        ("task get t-99", NOT_FOUND, "claudebench task list"),
        ("task claim nobody", NOT_FOUND, "command call system.register instanceId=nobody"),
        ("command call task.crate", NOT_FOUND, "did you mean task.create?"),
        ("task delete t-1", CONFLICT, "claudebench task get"),
        ("task complete t-1 --instance-id w --epoch 9", CONFLICT, "the current epoch is 1"),
        ("coordinate lock release deploy ada", CONFLICT, "acquire it again\n"),
        ("task finish completed x --id t-1", CONFLICT, "with this --id to take it"),
        ("coordinate lock run --lease 5ms deploy true", USAGE, "--lease cannot be 5ms; use 1s to 24h"),
        ("task create x --priority 700", USAGE, "--priority: must be a whole number from 0 to 100, not 700"),
        ("task update t-1 --status pendig", USAGE, "--status"),
        ("task create x --priority much", USAGE, '--priority: must be a whole number from 0 to 100, not "much"'),
        ("task get 1", USAGE, 'ID: must be t-<number>, not "1" (did you mean t-1?)'),
        ("task list --status done", USAGE, "must be one of pending, in_progress, completed, failed"),
        ("task list --priority high", USAGE, '--priority: must be a whole number from 0 to 100, not "high"'),
        (
            "task update t-1",
            USAGE,
            "pass at least one of --text, --status, --priority, --description, --labels, --metadata",
        ),
        ("task create x --metadata nonsense", USAGE, "nonsense"),
        ("command call task.create txt=x", USAGE, "did you mean text?"),
        ("task list --statu pending", USAGE, "--status"),
        ("schedule add nightly x", USAGE, "either --cron,"),
        ("coordinate lock run deploy /etc/passwd", USAGE, "is not executable; run: chmod +x /etc/passwd\n"),
        ("task creat x", USAGE, "create"),
        ("tsak list", USAGE, "task"),
        ("task add x", USAGE, "did you mean: claudebench task create\n"),
        ("task get", USAGE, "ID"),
        ("task list --workspace oth/er", USAGE, "workspace"),
        ("task list --token-file /nowhere", USAGE, "/nowhere"),
        ("task list --url nowhere", USAGE, "http://127.0.0.1:7420"),
        ("config completion zhs", USAGE, "did you mean zsh?"),
        (f"task list --url {NOWHERE}", UNREACHABLE, "claudebench up"),
        (f"event tail --url {NOWHERE}", UNREACHABLE, "claudebench up --detach\n"),
    ],
)
async def test_a_failure_is_one_line_and_a_code(shell_with_claim: Shell, line: str, code: int, message: str) -> None:
    """A failure prints one line to stderr that says what to do, and has the exit code of its kind."""
    result = await shell_with_claim(*line.split(), *(["--json"] if "completion" not in line else []))

    assert (result.code, result.out, result.err.count("\n")) == (code, "", 1)
    assert result.err.startswith("claudebench: ")
    assert message in result.err


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def shell_with_claim(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Shell:
    """A shell with a workspace in which `w` holds one task."""
    shell = Shell(server, tmp_path_factory.mktemp("failing"), "failing")
    await shell.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
    await shell.call("task.create", text="x")
    await shell.call("task.claim", instanceId="w")
    return shell


@pytest.mark.parametrize("body", [b"hello", b"{}", b"[]", b'{"error":5}'])
async def test_another_http_server_is_reported(tmp_path: Path, body: bytes) -> None:
    """If the URL leads to another HTTP server, the command fails with exit code 3 and says so."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        writer.close()

    async with stream_server(answer) as port:
        result = await run_command(tmp_path, "task", "create", "x", "--url", f"http://127.0.0.1:{port}")

    assert (result.code, result.out) == (UNREACHABLE, "")
    assert "not a ClaudeBench server" in result.err


async def test_a_lost_reply_leaves_the_outcome_unknown(tmp_path: Path) -> None:
    """If the connection breaks before the reply, a change is reported as unknown, a query is not."""

    async def cut(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.transport.abort()

    async with stream_server(cut) as port:
        url = f"http://127.0.0.1:{port}"
        change, query = await asyncio.gather(
            run_command(tmp_path, "task", "create", "x", "--url", url),
            run_command(tmp_path, "task", "get", "t-1", "--url", url),
        )

    assert (change.code, "not known" in change.err) == (UNREACHABLE, True)
    assert (query.code, "not known" in query.err) == (UNREACHABLE, False)


async def test_retrying_a_dead_letter_needs_the_operator_token(shell: Shell) -> None:
    """Retrying a dead-lettered task needs the operator token, which a script passes in a file or a variable."""
    await shell.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
    for n in (1, 2, 3):
        await shell.call("task.create", text="x", maxAttempts=1)
        await shell.call("task.claim", instanceId="w")
        await shell.call("task.fail", id=f"t-{n}", instanceId="w", retryable=True)
    token = shell.server.data_dir / "token"
    (shell.cwd / "wrong").write_text("not-the-operator-token")
    refused = await shell("task", "retry", "t-1", "--token-file", str(shell.cwd / "wrong"))
    without, by_file, by_variable = await asyncio.gather(
        shell("task", "retry", "t-3"),
        shell("task", "retry", "t-1", "--token-file", str(token)),
        run_command(
            shell.cwd,
            "task",
            "retry",
            "t-2",
            "--url",
            shell.server.url,
            "--workspace",
            shell.workspace,
            CLAUDEBENCH_TOKEN=token.read_text(),
        ),
    )

    assert (refused.code, "--token-file" in refused.err) == (FAILED, True)
    assert (without.code, by_file.code, by_variable.code) == (FAILED, DONE, DONE)


async def test_an_idempotency_key_prevents_a_second_change(shell: Shell) -> None:
    """A command repeated with its `--idempotency-key` returns the first result."""
    first = await shell.json("task", "create", "x", "--idempotency-key", "k")
    again = await shell.json("task", "create", "x", "--idempotency-key", "k")

    assert again == first


async def test_a_filtered_list_fills_its_limit(shell: Shell) -> None:
    """A filtered event list reads on until it has as many events as `--limit`."""
    async with shell.server.client(workspace=shell.workspace) as client:
        noise = {"jsonrpc": "2.0", "id": 1, "method": "event.emit", "params": {"type": "x.noise"}}
        for _ in range(11):
            assert all("result" in each for each in await client.rpc([noise] * 100))
    await shell.call("event.emit", type="x.signal", subject="s")
    await shell.call("event.emit", type="x.signal", subject="t")

    one = await shell.json("event", "list", "--limit", "1", "--types", "x.signal")
    both = await shell.json("event", "list", "--types", "x.signal,x.signal.*")

    assert [event["subject"] for event in one["events"]] == ["s"]
    assert [event["subject"] for event in both["events"]] == ["s", "t"]
    assert (await shell("event", "list", "--subject", "t")).out.splitlines()[-1].split("\t")[2:4] == ["x.signal", "t"]


async def test_events_can_be_emitted_and_lag_is_shown(shell: Shell) -> None:
    """`event emit` writes an event, and `event lag` shows the position of each consumer group."""
    output = await shell.json("event", "emit", "x.build.done", "--subject", "b-7", "--payload", "ok=true")
    (event,) = (await shell.json("event", "list"))["events"]
    assert (event["id"], event["payload"]) == (output["id"], {"ok": True})

    lag = await shell("event", "lag")
    assert (lag.code, f"the log ends at {output['id']}" in lag.err) == (DONE, True)
    (record,) = (await shell.json("event", "lag"))["groups"]
    assert (record["group"], len(record["partitions"])) == ("record", 1)
    wrong = await shell("event", "list", "--types", "task.complet")
    assert (wrong.code, "did you mean task.completed?" in wrong.err) == (USAGE, True)
    assert (await shell("event", "emit", "task.completed")).code == USAGE
    assert (await shell("event", "lag", "--group", "nobody")).code == NOT_FOUND


async def test_gaps_are_resolved_and_groups_dropped(shell: Shell) -> None:
    """`event group resolve-gaps` and `event group drop` find the operator token that they need."""
    await shell.call("task.create", text="creates the workspace")
    async with store_of(shell.server) as connection:
        cursors = Cursors(connection)
        await cursors.register(shell.workspace, "notify", 1)
        await cursors.record_gap(shell.workspace, "notify", 0, "1-0", "2-0")
    assert "claudebench event group resolve-gaps notify" in (await shell("event", "lag")).err

    result = await shell.json("event", "group", "resolve-gaps", "notify")
    assert result == {"group": "notify", "gaps": 1}
    assert "acknowledge" not in (await shell("event", "lag")).err
    missed = await shell("event", "group", "drop", "notfy")
    assert (missed.code, "did you mean notify?" in missed.err) == (NOT_FOUND, True)
    dropped = await shell.json("event", "group", "drop", "notify")
    assert dropped == {"group": "notify", "partitions": 1, "deadLetters": 0, "retrying": 0}
    assert (await shell("event", "lag", "--group", "notify")).code == NOT_FOUND


async def test_tail_prints_new_events_until_ctrl_c(shell: Shell) -> None:
    """`event tail` prints new events as JSON lines; Ctrl-C ends it with exit code 0."""
    process = await _start(shell, "event", "tail", "--types", "task.created", "--json")
    assert process.stdout
    line = asyncio.ensure_future(process.stdout.readline())

    async def seen() -> bool:
        await shell.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
        await shell.call("task.create", text=secrets.token_hex(4))
        return line.done()

    await eventually(seen)
    process.send_signal(signal.SIGINT)
    async with asyncio.timeout(ENDED_WITHIN_S):
        assert await process.wait() == DONE
    assert json.loads(line.result())["type"] == "task.created"


async def test_tail_starts_after_a_position_and_stops_at_a_count(shell: Shell) -> None:
    """`event tail` starts after the position of `--after` and ends after `--count` events."""
    for text in "abc":
        await shell.call("task.create", text=text)
    first = (await shell.call("event.list", limit=1))["nextAfter"]
    result = await shell("event", "tail", "--after", first, "--count", "2")

    assert (result.code, [line.split("\t")[3] for line in result.out.splitlines()]) == (DONE, ["t-2", "t-3"])


async def test_commands_that_follow_outlast_a_restart(tmp_path: Path) -> None:
    """They report that the server is away, and then print what is new, and nothing twice."""
    async with serve(tmp_path / "data") as own:
        shell = Shell(own, tmp_path, "default")
        await shell.call("task.create", text="x")
        await shell.call("approval.request", tool="Bash", params={"command": "a"}, reason="a test")
        tail = await _start(shell, "event", "tail", "--after", "0-0", "--types", "task.created", "--json")
        watch = await _start(shell, "approval", "watch", "--json")
        try:
            assert tail.stdout and tail.stderr and watch.stdout and watch.stderr  # noqa: PT018
            lines = [await tail.stdout.readline(), await watch.stdout.readline()]
            await own.stop()
            for errors in (tail.stderr, watch.stderr):
                assert b"waiting for the server" in await errors.readline()
            await own.start()
            await shell.call("task.create", text="y")
            await shell.call("approval.request", tool="Bash", params={"command": "b"}, reason="a test")
            lines += [await tail.stdout.readline(), await watch.stdout.readline()]
        finally:
            for process in (tail, watch):
                process.kill()
                await process.communicate()

    assert [each.get("subject") or each["id"] for each in map(json.loads, lines)] == ["t-1", "q-1", "t-2", "q-2"]


async def _start(shell: Shell, *args: str) -> asyncio.subprocess.Process:
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "claudebench", *args,
        env={**os.environ, "CLAUDEBENCH_URL": shell.server.url, "CLAUDEBENCH_WORKSPACE": shell.workspace},
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE, preexec_fn=_restore_ctrl_c,
    )  # fmt: skip


def _restore_ctrl_c() -> None:
    """Restore the default SIGINT handling, which a background job of a shell does not have."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


async def test_a_terminal_gets_a_table(shell: Shell) -> None:
    """On a terminal a list is a table that fits, and control characters of task texts are escaped."""
    await shell.call("task.create", text=f"\x1b]0;owned\x07 [bold]{'long ' * 90}")
    controller, terminal = pty.openpty()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "claudebench", "task", "list", "--url", shell.server.url, "--workspace", shell.workspace,
        env={**os.environ, "TERM": "xterm", "COLUMNS": "80"}, stdout=terminal,
    )  # fmt: skip
    assert await process.wait() == DONE
    os.close(terminal)
    output = os.read(controller, 10_000).decode()
    os.close(controller)

    assert "\t" not in output
    assert "pending" in output
    assert "[bold]" in output
    assert "\x1b]0" not in output
    assert len(output.splitlines()) == 2


def _request_commands(command: Any) -> list[RequestCommand[Any]]:
    if subcommands := getattr(command, "commands", None):
        return [found for each in subcommands.values() for found in _request_commands(each)]
    return [each for each in getattr(command.callback, "args", ()) if isinstance(each, RequestCommand)]


@for_each_row("request_command", _request_commands(app.load_all()))
async def test_cli_options_match_the_request(request_command: RequestCommand[Any]) -> None:
    """A `RequestCommand` names the types and the page fields of its command, and describes each option."""
    command = next(each for each in COMMANDS if each.name == request_command.command)
    module, _, name = request_command.request_type.partition(":")

    assert (command.input.__module__, command.input.__name__) == (module, name)
    if result_type := request_command.result_type:
        assert command.output.__name__ in [base.__name__ for base in result_type().__mro__]
    else:
        assert not any((request_command.show, request_command.is_failure, request_command.summary))
    if pages := request_command.pagination:
        result_fields = {field.encode_name for field in msgspec.structs.fields(command.output)}
        assert {pages.items_field, pages.next_cursor_field, "hasMore"} <= result_fields
    assert request_command.changes == command.changes
    assert [option.cli_name for option in _request_fields(request_command) if "description" not in option.schema] == []
