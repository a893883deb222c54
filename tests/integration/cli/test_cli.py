"""The command line in its own process: help, usage errors, exit codes and `up`."""

from __future__ import annotations

import asyncio
import json
import os
import re
import socket
import sys
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.command_line import ENDED_WITHIN_S, CommandResult, run_command

from claudebench import __version__
from claudebench.testing import Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

DONE = 0
FAILED = 1
USAGE = 2
UNREACHABLE = 3


async def run(
    cwd: Path, *args: str, given: bytes = b"", environment: dict[str, str] | None = None, **variables: str
) -> CommandResult:
    """Run a command in a new interpreter, which takes 0.5 s of CPU time more than `run_command`."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith("CLAUDEBENCH_")}
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "claudebench",
        *args,
        cwd=cwd,
        env={
            **clean,
            "XDG_CONFIG_HOME": str(cwd / ".config"),
            "NO_COLOR": "1",
            "COLUMNS": "200",
            **(environment or {}),
            **variables,
        },
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(ENDED_WITHIN_S):
            out, err = await process.communicate(given)
    except TimeoutError:
        process.kill()
        raise
    assert process.returncode is not None
    return CommandResult(process.returncode, out.decode(), err.decode())


def write_settings(cwd: Path, text: str) -> Path:
    """Write the user's settings file of commands that run in a folder."""
    file = cwd / ".config" / "claudebench" / "config.toml"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """One server for the tests that only read from it."""
    async with serve(tmp_path_factory.mktemp("cli") / "data", "--durability", "always", fresh=True) as running:
        yield running


async def test_help_lists_the_main_commands(tmp_path: Path) -> None:
    """`claudebench --help` lists the main commands."""
    result = await run(tmp_path, "--help")

    assert result.code == DONE
    assert all(re.search(rf"^\s+{command}\s", result.out, re.MULTILINE) for command in ("task", "init", "up", "demo"))


async def test_every_command_has_help(tmp_path: Path) -> None:
    """The help of each command lists its options."""
    commands = ("up", "demo", "status", "bench")
    results = await asyncio.gather(*(run_command(tmp_path, command, "--help") for command in commands))

    assert [(each.code, each.err, "--json" in each.out) for each in results] == [(DONE, "", True)] * len(commands)
    options = "host port data-dir redis-url workspace durability limits max-memory"
    assert not [option for option in options.split() if f"--{option}" not in results[0].out]


async def test_version_is_printed(tmp_path: Path) -> None:
    """`--version` prints the version of the package."""
    result = await run(tmp_path, "--version")

    assert (result.code, result.out.strip()) == (DONE, f"claudebench {__version__}")


@pytest.mark.parametrize(
    ("args", "suggestion"),
    [
        (("up", "--prot", "1"), "--port"),
        (("up", "--data-dri", "x"), "--data-dir"),
        (("fleet", "drill", "--task", "20"), "--tasks"),
        (("dmeo",), "demo"),
    ],
)
async def test_an_unknown_command_or_option_offers_the_nearest(
    tmp_path: Path, args: tuple[str, ...], suggestion: str
) -> None:
    """A mistyped command or option is a usage error that suggests the right one."""
    result = await run_command(tmp_path, *args)

    assert result.code == USAGE
    assert suggestion in result.err


async def test_an_unknown_variable_offers_the_nearest(tmp_path: Path) -> None:
    """An unknown CLAUDEBENCH_* variable is a usage error that suggests the right one."""
    result = await run_command(tmp_path, "up", CLAUDEBENCH_PROT="1")

    assert result.code == USAGE
    assert "CLAUDEBENCH_PROT" in result.err
    assert "did you mean CLAUDEBENCH_PORT?" in result.err


async def test_an_unknown_setting_in_the_file_offers_the_nearest(tmp_path: Path) -> None:
    """An unknown setting in the user's file is a usage error that names the file."""
    file = write_settings(tmp_path, "prot = 7421\n")

    result = await run_command(tmp_path, "up")

    assert result.code == USAGE
    assert str(file) in result.err
    assert "did you mean port?" in result.err


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("up", "--port", "x"), "--port cannot be"),
        (("up", "--durability", "never"), "durability"),
        (("up", "--host", "192.0.2.1"), "CLAUDEBENCH_TOKEN"),
        (
            ("up", "--port", "0", "--max-memory", "5"),
            "--max-memory cannot be 5, which is 5 bytes; use a number with a unit",
        ),
        (("up", "--port", "0", "--redis-url", "foo"), "--redis-url must look like redis://127.0.0.1:6379/0"),
        (("up", "--port", "0", "--redis-url", ""), "--redis-url cannot be ''"),
        (("up", "--port", "0", "--data-dir", __file__), "is a file; choose another --data-dir"),
        (("up", "--port", "0", "--rules-file", "/missing.toml"), "--rules-file /missing.toml does not exist"),
        (("task", "list", "--token-file", "/dev/zero"), "the token is not a single line of ASCII"),
        (("fleet", "drill", "--tasks", "1"), "tasks"),
        (
            ("fleet", "drill", "--tasks", "x"),
            "Invalid value for '--tasks': use a number; see: claudebench fleet drill --help",
        ),
        (("fleet", "drill", "--tasks", "1"), "Invalid value for '--tasks': use a number from 10 to 100000; see: "),
    ],
)
async def test_invalid_values_are_usage_errors(tmp_path: Path, args: tuple[str, ...], message: str) -> None:
    """An invalid value is a usage error that names the option, without a traceback."""
    result = await run_command(tmp_path, *args, CLAUDEBENCH_DATA_DIR=str(tmp_path / "data"))

    assert result.code == USAGE
    assert message in result.err
    assert "Traceback" not in result.err


async def test_a_foreign_address_is_a_usage_error(tmp_path: Path) -> None:
    """If the machine does not have the address of `--host`, the error suggests another `--host`."""
    data = str(tmp_path / "data")
    token = "t" * 16
    result = await run_command(
        tmp_path, "up", "--host", "192.0.2.1", "--port", "0", CLAUDEBENCH_DATA_DIR=data, CLAUDEBENCH_TOKEN=token
    )

    assert (result.code, "claudebench up --detach --host" in result.err) == (USAGE, True)


async def test_an_unreachable_server_is_exit_code_3(tmp_path: Path) -> None:
    """A command that cannot reach a server names the URL and how to start one."""
    result = await run_command(tmp_path, "server", "scripts", "--json", "--url", "http://127.0.0.1:1")

    assert (result.code, result.out) == (UNREACHABLE, "")
    assert "http://127.0.0.1:1" in result.err
    assert "claudebench up" in result.err


async def test_scripts_lists_the_lua_scripts(tmp_path: Path, server: Server) -> None:
    """`scripts` lists each Lua script with its hash and number of calls, as JSON or as a table."""
    async with server.client() as client:
        await client.call("task.create", text="a")
    listed = await run_command(tmp_path, "server", "scripts", "--json", "--url", server.url)
    by_variable = await run_command(tmp_path, "server", "scripts", "--json", CLAUDEBENCH_URL=server.url)
    table = await run_command(tmp_path, "server", "scripts", "--url", server.url)

    scripts = {each["script"]: each for each in json.loads(listed.out)}
    assert (listed.code, by_variable.code, table.code) == (DONE, DONE, DONE)
    assert scripts["tasks.create"]["calls"] == 1
    assert len(scripts["tasks.create"]["sha"]) == 40
    assert {each["script"] for each in json.loads(by_variable.out)} == set(scripts)
    assert not [name for name in scripts if name not in table.out]


async def test_scripts_requires_the_token(tmp_path: Path) -> None:
    """With a wrong token of a protected server `scripts` fails with one error line; without one it finds the token."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": "t" * 20}) as server:
        result = await run_command(
            tmp_path, "server", "scripts", "--json", "--url", server.url, CLAUDEBENCH_TOKEN="w" * 20
        )
        found = await run_command(tmp_path, "server", "scripts", "--json", "--url", server.url)

    assert found.code == 0

    assert (result.code, result.out) == (FAILED, "")
    assert "token" in result.err
    assert "Traceback" not in result.err


async def test_the_ready_line_describes_the_server(server: Server) -> None:
    """The ready line is a JSON object with the URL, name, durability, data directory and version."""
    ready = server.ready_info

    assert ready == {
        "ready": True,
        "url": f"http://127.0.0.1:{server.port}",
        "server": ready["server"],
        "durability": ready["durability"],
        "dataDir": str(server.data_dir),
        "version": __version__,
    }
    assert ready["durability"].startswith("always")


async def test_garbage_collection_is_enabled_after_the_imports(tmp_path: Path) -> None:
    """The garbage collector skips the objects of the imports and is enabled afterwards."""
    look = "import gc\nprint(gc.isenabled(), gc.get_freeze_count() > 10_000, flush=True)\n"
    (tmp_path / "look.py").write_text(f"{look}from claudebench import on\n@on('')\nasync def ends_here(event): ...\n")
    source = os.environ.get("PYTHONPATH", "")

    result = await run(
        tmp_path, "up", "--port", "0", "--data-dir", "data", "--app", "look", PYTHONPATH=f"{tmp_path}:{source}"
    )

    assert (result.code, result.out) == (USAGE, "True True\n")


async def test_a_data_directory_in_use_is_refused(tmp_path: Path, server: Server) -> None:
    """A second `up` on a data directory fails with the URL of the first server and the command that stops it."""
    result = await run_command(tmp_path, "up", "--port", "0", "--data-dir", str(server.data_dir))
    async with server.client() as client:
        assert await client.is_healthy()

    assert (result.code, result.out) == (FAILED, "")
    assert server.url in result.err
    assert f"claudebench stop --data-dir {server.data_dir}`" in result.err


async def test_a_taken_port_is_named(tmp_path: Path) -> None:
    """A port in use is a usage error that names the port, and no file is left behind."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        result = await run_command(tmp_path, "up", "--port", str(port), "--data-dir", str(tmp_path / "data"))

    assert result.code == USAGE
    assert f"127.0.0.1:{port}" in result.err
    assert "--port" in result.err
    assert not (tmp_path / "data").exists()


async def test_settings_are_read_from_the_file(tmp_path: Path) -> None:
    """Settings are read from config.toml in the user's configuration directory."""
    write_settings(tmp_path, 'durability = "never"\n')

    result = await run_command(tmp_path, "up", "--data-dir", str(tmp_path / "data"))

    assert result.code == USAGE
    assert "never" in result.err
