"""`claudebench doctor` on sound installations and on installations with one defect each."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.scripts.server_load import store_of

from claudebench.agents.doctor.supported import AGENTS as AGENTS_BY_NAME
from claudebench.core.log.cursors import Cursors
from claudebench.core.store.engine import send_commands
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.integration.command_line import CommandResult

DONE = 0
FAILED = 1
USAGE = 2
NAMES = [
    "settings", "rules", "data dir", "token", "data", "lock", "disk", "sizes", "port", "notify", "server", "halts",
    "tasks", "undo", "usage", "store", "durability", "clock", "python", "packages", "bubblewrap",
    "open files", "memory",
]  # fmt: skip
NOWHERE = "http://127.0.0.1:1"
AGENTS = {agent.program for agent in AGENTS_BY_NAME.values()}  # developers may have some of them


async def doctor(folder: Path, *args: str, **variables: str) -> tuple[CommandResult, dict[str, dict[str, Any]]]:
    """Run `claudebench doctor --json` for a data directory in a folder; return its checks by name."""
    environment = {
        "CLAUDEBENCH_DATA_DIR": str(folder / "data"),
        "CLAUDEBENCH_PORT": "0",
        "HOME": str(folder),
        **variables,
    }
    result = await run_command(folder, "doctor", "--json", *args, environment=environment)
    report = json.loads(result.out)
    assert report["ok"] == (result.code == DONE)
    return result, {each["name"]: each for each in report["checks"] if each["name"] not in AGENTS}


async def test_no_check_fails_before_the_first_start(tmp_path: Path) -> None:
    """Before the first start no check fails, the missing server is noted and no file is created."""
    result, found = await doctor(tmp_path)

    assert (result.code, result.err, list(found)) == (DONE, "", NAMES)
    assert {each["level"] for each in found.values()} <= {"ok", "warning"}
    assert "will be started with the server" in found["store"]["message"]
    assert all(each["why"] for each in found.values())
    assert os.listdir(tmp_path) == []  # noqa: PTH208 - pathlib's is no less blocking


async def test_no_check_fails_for_a_running_server(tmp_path: Path) -> None:
    """A running server is found by its data directory, and the checks report its store and pid.

    A missing rules file is a warning, here and in the log of the server.
    """
    missing = {"CLAUDEBENCH_RULES_FILE": str(tmp_path / "missing.toml")}
    async with serve(tmp_path / "data", "--durability", "always", env=missing) as server:
        result, found = await doctor(tmp_path)
        external, facts = await doctor(
            tmp_path,
            CLAUDEBENCH_DATA_DIR=str(tmp_path / "other"),
            CLAUDEBENCH_REDIS_URL=f"unix://{server.data_dir}/store.sock",
        )
        (server.data_dir / "token").chmod(0o644)
        leaking, leak = await doctor(tmp_path, **missing)

    assert (result.code, result.err) == (DONE, "")
    assert server.url in found["server"]["message"]
    assert f"in use by server {server.process.pid}" in found["lock"]["message"]
    assert found["durability"]["message"].startswith("always")
    assert "valkey" in found["store"]["message"] or "redis" in found["store"]["message"]
    assert "answers in" in found["store"]["message"]
    assert "ahead" in found["clock"]["message"] or "behind" in found["clock"]["message"]
    assert (external.code, facts["durability"]["level"]) == (DONE, "ok")
    assert facts["durability"]["message"].endswith("(appendfsync). The store has no replica to fail over to")
    assert (leaking.code, leak["data dir"]["fix"]) == (FAILED, f"chmod 600 {server.data_dir}/token")
    assert (found["rules"]["level"], leak["rules"]["level"]) == ("ok", "warning")
    assert "missing.toml does not exist" in server.log_path.read_text()


@pytest.mark.parametrize(
    ("variables", "args", "failed_checks"),
    [
        ({"CLAUDEBENCH_PROT": "1"}, [], {"settings"}),
        ({"CLAUDEBENCH_DATA_DIR": "/dev/null/data"}, [], {"data dir"}),
        ({}, ["--url", NOWHERE], {"server"}),
        ({"CLAUDEBENCH_REDIS_URL": "redis://127.0.0.1:1"}, [], {"store"}),
        ({"CLAUDEBENCH_REDIS_URL": "http://127.0.0.1"}, [], {"store"}),
    ],
)
async def test_a_defect_fails_one_check(
    tmp_path: Path, variables: dict[str, str], args: list[str], failed_checks: set[str]
) -> None:
    """One defect fails one check, which names the command to repair it; the exit code is 1."""
    result, found = await doctor(tmp_path, *args, **variables)

    assert (result.code, result.err) == (FAILED, "")
    bad = {name for name, each in found.items() if each["level"] == "error"}
    assert bad == failed_checks
    assert all(found[name]["fix"] for name in bad)


async def test_an_invalid_rules_file_of_the_repository_is_an_error(tmp_path: Path) -> None:
    """The checks read the rules files that apply in the working directory, as a tool call there does."""
    rules = tmp_path / ".claudebench" / "rules.toml"
    rules.parent.mkdir()
    rules.write_text("[[rul")
    result, found = await doctor(tmp_path)

    assert (result.code, found["rules"]["level"]) == (FAILED, "error")
    assert found["rules"]["message"].startswith(f"{rules}: ")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def used_data_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data directory that a server has used."""
    folder = tmp_path_factory.mktemp("used") / "data"
    async with serve(folder):
        """Used."""
    return folder


def _remove_manifest(data: Path) -> None:
    (data / "appendonlydir" / "appendonly.aof.manifest").unlink()


def _remove_files(data: Path) -> None:
    shutil.rmtree(data / "appendonlydir")


def _empty_token(data: Path) -> None:
    (data / "token").write_text("\n")


def _damage_engine_file(data: Path) -> None:
    (data / "engine.json").write_text('{"name": "val')


def _damage_log(data: Path) -> None:
    (path,) = (data / "appendonlydir").glob("*.incr.aof")
    content = path.read_bytes()
    at = content.rindex(b"\r\n*") + 2
    path.write_bytes(content[:at] + b"no command" + content[at + 10 :])


def _replace_folder_by_file(data: Path) -> None:
    shutil.rmtree(data)
    data.touch()


def _replace_file_by_folder(name: str, data: Path) -> None:
    (data / name).unlink()
    (data / name).mkdir()
    (data / name / "kept").touch()


@pytest.mark.parametrize(
    ("damage", "check", "seen"),
    [
        (_remove_manifest, "data", "manifest is missing"),
        (_remove_files, "data", "manifest is missing"),
        (_damage_engine_file, "data", "engine.json is damaged"),
        (partial(_replace_file_by_folder, "engine.json"), "data", "engine.json is damaged"),
        (_damage_log, "data", "is damaged after byte"),
        (_empty_token, "token", "token is empty"),
        (partial(_replace_file_by_folder, "token"), "token", "token is not a file"),
        (partial(_replace_file_by_folder, "lock"), "lock", "lock is a directory"),
        (partial(_replace_file_by_folder, "store.lock"), "lock", "store.lock is a directory"),
        (_replace_folder_by_file, "data dir", "data is not a directory"),
    ],
)
async def test_the_suggested_command_repairs_the_data_directory(
    used_data_dir: Path, tmp_path: Path, damage: Callable[[Path], None], check: str, seen: str
) -> None:
    """After the suggested command a server starts on the damaged data directory."""
    shutil.copytree(used_data_dir, tmp_path / "data")
    damage(tmp_path / "data")
    refused = await run_command(tmp_path, "up", "--port", "0", "--data-dir", "data")
    result, found = await doctor(tmp_path)
    bad = [name for name, each in found.items() if each["level"] == "error"]
    subprocess.run(["sh", "-ec", found[check]["fix"]], check=True)  # noqa: ASYNC221 - a line of ours

    assert refused.code in {FAILED, USAGE}
    assert (result.code, bad) == (FAILED, [check])
    assert seen in found[check]["message"]
    async with serve(tmp_path / "data"):
        """It starts."""


async def test_a_running_store_can_rewrite_missing_files(tmp_path: Path) -> None:
    """If data files go missing under a running server, the suggested command writes them again."""
    async with serve(tmp_path / "data") as server:
        _remove_manifest(server.data_dir)
        _, found = await doctor(tmp_path)
        program, _, address, command = found["data"]["fix"].partition(",")[0].split()
        await send_commands(Path(address), (command,))
        await eventually((server.data_dir / "appendonlydir" / "appendonly.aof.manifest").exists)
        after, _ = await doctor(tmp_path)

    assert (found["data"]["level"], program) == ("error", "redis-cli")
    assert after.code == DONE


async def test_a_port_in_use_fails_the_check(tmp_path: Path) -> None:
    """A port in use fails its check, which suggests another port, also for the hooks."""
    other = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 0)
    async with other:
        result, found = await doctor(tmp_path, CLAUDEBENCH_PORT=str(other.sockets[0].getsockname()[1]))

    assert result.code == FAILED
    assert found["port"]["level"] == "error"
    assert found["port"]["fix"].endswith("config.toml, then run: claudebench init")


async def test_a_gap_fails_the_server_check(tmp_path: Path) -> None:
    """A consumer group that lost events fails the server check, which suggests `claudebench event lag`."""
    async with serve(tmp_path / "data") as server, store_of(server) as connection, server.client() as client:
        await client.call("task.create", text="so that the workspace is known")
        await Cursors(connection).register("default", "digest", 1)
        await Cursors(connection).record_gap("default", "digest", 0, "1-0", "2-0")

        async def is_known() -> bool:
            return not (await client.call("system.health"))["services"]["log"]

        await eventually(is_known)
        _, found = await doctor(tmp_path)
        assert (found["server"]["level"], found["server"]["fix"]) == (
            "error",
            "claudebench event lag --workspace default",
        )
        assert server.log_path.read_text().count("claudebench event lag --workspace default") == 1


async def test_a_task_that_nobody_can_take_is_reported(tmp_path: Path) -> None:
    """The check of tasks names the roles that no live instance has, or else the tasks that failed too often."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("task.create", text="a", requires=["gpu"])
        _, found = await doctor(tmp_path)
        assert (found["tasks"]["level"], found["tasks"]["fix"]) == ("warning", "start a worker with the roles gpu")

        await client.call("system.register", instanceId="w", roles=["gpu"], deadAfterMs=600_000)
        _, found = await doctor(tmp_path)
        assert found["tasks"]["message"] == "1 pending, 0 in progress in workspace default"


async def test_a_task_that_waits_for_a_cancelled_one_is_reported(tmp_path: Path) -> None:
    """The check of tasks counts no failure for a cancelled task, and its command lists the tasks that wait."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("task.create", text="a")
        await client.call("task.create", text="b", dependsOn=["t-1"])
        await client.call("task.cancel", id="t-1")
        _, found = await doctor(tmp_path)

    assert found["tasks"]["message"] == "in workspace default, a failed or cancelled task blocks 1 task"
    assert "task list --status blocked" in found["tasks"]["fix"]


async def test_each_check_is_one_line_of_text(tmp_path: Path) -> None:
    """In a pipe each check is one line: level, name, finding, reason and suggested command. Problems come first."""
    environment = {"CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0", "HOME": str(tmp_path)}
    result = await run_command(tmp_path, "doctor", "--url", NOWHERE, environment=environment)
    lines = {line.split("\t")[1]: line.split("\t") for line in result.out.splitlines()[1:]}
    lines = {name: line for name, line in lines.items() if name not in AGENTS}
    levels = [line[0] for line in lines.values()]

    assert (result.code, sorted(lines)) == (FAILED, sorted(NAMES))
    assert levels == sorted(levels, key=["error", "warning", "ok"].index)
    assert (lines["server"][0], lines["server"][4]) == ("error", "claudebench up --detach")


async def test_the_sizes_of_the_data_are_shown(tmp_path: Path) -> None:
    """The size of the record is shown with its limits, and one far above them is a warning."""
    (tmp_path / "data").mkdir(mode=0o700)
    with (tmp_path / "data" / "record.db").open("wb") as file:
        file.truncate(100 * 2**20)
    _, usual = await doctor(tmp_path, "--url", NOWHERE)
    _, small = await doctor(tmp_path, "--url", NOWHERE, CLAUDEBENCH_RECORD_MAX_MB="10")

    assert usual["sizes"]["message"] == "record 100.0 MB; the record keeps 90 days and at most 1,024 MB"
    assert (usual["sizes"]["level"], small["sizes"]["level"]) == ("ok", "warning")
