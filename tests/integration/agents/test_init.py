"""`claudebench init` and `uninstall`, and the server in the background, as a user runs them."""

from __future__ import annotations

import asyncio
import json
import os
import plistlib
import shutil
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.integration.repositories import scratch_repository

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.lock_file import read_remembered_port
from claudebench.cli.setup.user_service import UNIT, launchd_agent, systemd_unit
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine
    from pathlib import Path

    from tests.integration.command_line import CommandResult

    Shell = Callable[..., Coroutine[Any, Any, CommandResult]]
INIT = ("init", "--agent", "claude-code", "--no-check")
NOT_RUNNING = 3
TOKEN = "a-token-of-another-machine"


@pytest_asyncio.fixture
async def shell(tmp_path: Path) -> AsyncIterator[Shell]:
    """Runs command lines in a home of their own, whose server is stopped afterwards."""
    environment = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0"}
    run = partial(run_command, tmp_path, environment=environment)
    yield run
    assert (await run("stop")).code == 0


async def test_a_server_runs_in_the_background(shell: Shell, tmp_path: Path) -> None:
    """`up --detach` returns when the server is ready, twice with the same server, until `stop` ends it."""
    started = await shell("up", "--detach")
    again = await shell("up", "--detach", "--json")
    status = json.loads((await shell("status", "--json")).out)

    assert started.out == f"ready at {status['url']}\n"
    assert "claudebench stop" in (await shell("up", "--detach", "--retain-days", "9")).err
    assert json.loads(again.out) == {"ready": True, "url": status["url"], "started": False}
    assert status["log"] == str(tmp_path / "data" / "server.log")
    assert (await shell("stop")).out == "stopped\n"
    ended = await shell("status")
    assert (ended.code, ended.out) == (NOT_RUNNING, "not running; start it with: claudebench up --detach\n")


async def test_commands_use_the_server_of_the_user(shell: Shell) -> None:
    """Without `--url`, commands reach the server that `init` started, whatever its port is."""
    started = json.loads((await shell(*INIT, "--json")).out)["server"]["url"]
    created = await shell("task", "create", "Fix login", "--workspace", "shop")
    checks = json.loads((await shell("doctor", "--json")).out)["checks"]

    assert created.code == 0, created.err
    (check,) = [each for each in checks if each["name"] == "server"]
    assert check["message"].startswith(f"{started} is healthy")


async def test_an_old_agent_is_reported(shell: Shell, tmp_path: Path) -> None:
    """`init`, `doctor` and `work` name its version and the oldest supported one."""
    program = tmp_path / "codex"
    program.write_text("#!/bin/sh\necho codex-cli 0.120.0\n")
    program.chmod(0o700)
    shop = scratch_repository(tmp_path / "shop")
    variables = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0"}
    variables["PATH"] = f"{tmp_path}:{os.defpath}"
    (oldest,) = KNOWN_AGENTS["codex"].oldest_versions.values()
    await shell("up", "--detach")

    for line in ("init --agent codex", "doctor", "work --agent codex --until-empty --check true"):
        command = (sys.executable, "-m", "claudebench", *line.split())
        done = await asyncio.to_thread(subprocess.run, command, cwd=shop, env=variables, capture_output=True, text=True)

        assert f"Codex 0.120.0 is older than the oldest supported version {oldest}" in done.stdout + done.stderr, line


async def test_commands_keep_to_a_remembered_port(shell: Shell) -> None:
    """While the server is stopped, commands and a dry run of `init` use the port of `up --detach`."""
    url = json.loads((await shell("up", "--detach", "--json")).out)["url"]
    await shell("stop")
    await shell("up", "--detach", "--port", url.rpartition(":")[2])
    await shell("stop")

    assert url in (await shell("task", "list")).err
    assert f"{url}/hooks/" in (await shell(*INIT, "--dry-run")).out


async def test_a_first_init_avoids_a_taken_port(shell: Shell, tmp_path: Path) -> None:
    """It chooses a free one and keeps it, unless the user has configured the port."""
    with socket.socket() as taken:
        with suppress(OSError):  # otherwise it is taken already
            taken.bind(("127.0.0.1", 7420))
        refused = await shell(*INIT, CLAUDEBENCH_PORT="7420")
        started = await shell(*INIT, CLAUDEBENCH_PORT="")
    port = read_remembered_port(tmp_path / "data")

    assert "claudebench up --detach --port 7421" in refused.err
    assert f"port 7420 is in use, so your server has port {port}" in started.out
    assert f":{port}/hooks/" in (tmp_path / ".claude/settings.json").read_text()


async def test_a_start_with_several_processes_releases_its_output(shell: Shell, tmp_path: Path) -> None:
    """A script that reads the output of `up --detach --processes 2` gets to its end."""
    variables = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0"}
    command = (sys.executable, "-m", "claudebench", "up", "--detach", "--processes", "2")
    done = await asyncio.to_thread(subprocess.run, command, env=variables, capture_output=True, timeout=40)

    assert done.returncode == 0, done
    assert (await shell("status")).code == 0


def test_a_port_is_remembered_from_a_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The `CLAUDEBENCH_PORT` of `up --detach` applies in another terminal, unless that has its own."""
    (tmp_path / "start.json").write_text(json.dumps({"options": {}, "variables": {"CLAUDEBENCH_PORT": "7421"}}))
    monkeypatch.delenv("CLAUDEBENCH_PORT", raising=False)
    assert read_remembered_port(tmp_path) == 7421
    monkeypatch.setenv("CLAUDEBENCH_PORT", "7422")
    assert read_remembered_port(tmp_path) == 7422


async def test_a_service_needs_no_agent(shell: Shell, tmp_path: Path) -> None:
    """On the server of a team, which has no agent, `init --service` writes the service and starts the server."""
    variables = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0"}
    command = (sys.executable, "-m", "claudebench", "init", "--service")
    environment = variables | {"PATH": str(tmp_path)}  # neither an agent nor systemctl
    done = await asyncio.to_thread(subprocess.run, command, env=environment, capture_output=True, text=True)

    assert (done.returncode, done.stdout.partition("\n")[0]) == (0, "  found no agent · server started"), done
    assert (tmp_path / ".config/systemd/user" / UNIT).exists() or sys.platform == "darwin"
    assert (await shell("status")).code == 0


async def test_a_failed_start_has_a_reason(shell: Shell, tmp_path: Path) -> None:
    """If the server cannot start, `up --detach` and `init` print why, and `init` changes no settings."""
    async with serve(tmp_path / "other") as server:
        variables = {"CLAUDEBENCH_PORT": str(server.port)}
        for words in (("up", "--detach"), INIT):
            failed = await shell(*words, **variables)
            assert failed.code != 0
            assert "cannot listen on" in failed.err

    assert not (tmp_path / ".claude").exists()


async def test_init_and_uninstall(shell: Shell, tmp_path: Path) -> None:
    """`init` writes hooks for the running server and names the way back, which restores the home."""
    done = await shell(*INIT)
    url = json.loads((await shell("status", "--json")).out)["url"]
    hooks = json.loads((tmp_path / ".claude" / "settings.json").read_text())["hooks"]
    again = await shell(*INIT)
    stopped = await shell("stop")
    restored = await shell("uninstall")

    assert stopped.out.startswith("stopped; the agents that it guards can only read")
    first, copies, switch, dashboard = done.out.splitlines(keepends=True)
    assert first == "  found claude · server started · hooks and tools added (to remove them: claudebench uninstall)\n"
    assert "/undo, unencrypted and with .env" in copies
    assert 'undo = "off"' in switch
    assert dashboard == "  dashboard: claudebench open\n"
    assert hooks["ConfigChange"][0]["hooks"][0]["url"].startswith(f"{url}/hooks/claude-code?by=user&")
    assert again.out == f"  found claude · server running · hooks and tools are up to date\n{copies}{switch}{dashboard}"
    assert (restored.code, restored.err) == (0, "")
    assert not (tmp_path / ".claude").exists()
    assert not (tmp_path / ".claude.json").exists()


async def test_two_inits_at_once(shell: Shell, tmp_path: Path) -> None:
    """Two `init` at the same time start one server and write one set of hooks."""
    results = await asyncio.gather(shell(*INIT), shell(*INIT))

    assert [each.code for each in results] == [0, 0]
    assert sorted("started" in each.out for each in results) == [False, True]
    hooks = json.loads((tmp_path / ".claude" / "settings.json").read_text())["hooks"]
    assert len(hooks["PreToolUse"]) == 2


async def test_a_refused_init_starts_nothing(shell: Shell, tmp_path: Path) -> None:
    """With settings that cannot be changed, `init` names the file and starts no server."""
    (tmp_path / ".claude").mkdir()
    (tmp_path / ".claude" / "settings.json").write_text("{ // mine\n}")

    refused = await shell(*INIT)

    assert (refused.code, refused.out) == (2, "")
    assert "/.claude/settings.json cannot be changed: line 1 is not valid JSON (the agent accepts no" in refused.err
    assert (await shell("status")).code == NOT_RUNNING


async def test_a_broken_file_stops_only_its_agent(shell: Shell, tmp_path: Path) -> None:
    """`init` and `uninstall` do the other agents, name the one that is left, and exit with 1."""
    (tmp_path / ".codex").mkdir()
    (tmp_path / ".codex" / "config.toml").write_text("[mcp_servers.claudebench")

    done = await shell(*INIT, "--agent", "codex", "--server", "https://bench.example", "--json")
    assert (tmp_path / ".claude.json").exists()
    undone = await shell("uninstall")

    report = json.loads(done.out)
    assert (done.code, report["agents"], list(report["failed"])) == (1, ["claude-code"], ["codex"])
    assert undone.code == 1
    assert undone.err.startswith(f"  codex: not restored: {tmp_path}/.codex/config.toml cannot be changed: ")
    assert not (tmp_path / ".claude.json").exists()


def test_a_mounted_file_is_overwritten(tmp_path: Path) -> None:
    """A file that is mounted into a container gets the entries and is restored, and no temporary file remains."""
    (tmp_path / "host.json").write_text('{"numStartups": 3}')
    (tmp_path / ".claude.json").touch()
    mounted = ("unshare", "-rm", "sh", "-ec", 'mount --bind host.json .claude.json; eval "$1"', sys.executable)
    run = partial(subprocess.run, cwd=tmp_path, env={"HOME": str(tmp_path), "PATH": os.environ["PATH"]})
    if not shutil.which("unshare") or run((*mounted, "true")).returncode:
        pytest.skip("this user cannot mount a file")
    init = f'"$0" -m claudebench {" ".join(INIT)} --server https://bench.example'

    run((*mounted, f'{init}; grep -q mcpServers host.json; "$0" -m claudebench uninstall'), check=True)

    assert (tmp_path / "host.json").read_text() == '{"numStartups": 3}'
    assert not list(tmp_path.glob(".*.claudebench"))


async def test_a_token_is_readable_only_by_its_owner(shell: Shell, tmp_path: Path) -> None:
    """For a tunnel, the hooks carry the token, the settings become private, and `uninstall` undoes both."""
    token = tmp_path / "token"
    settings = tmp_path / ".claude" / "settings.json"
    token.write_text(TOKEN)
    settings.parent.mkdir()
    settings.write_text("{}")
    settings.chmod(0o644)
    remote = ("--server", "http://127.0.0.1:9", "--token-file", token)

    shown = await shell(*INIT, *remote, "--dry-run")
    assert TOKEN not in shown.out
    await shell(*INIT, *remote)

    assert f"Bearer {TOKEN}" in settings.read_text()
    assert settings.stat().st_mode & 0o777 == 0o600
    assert TOKEN not in (tmp_path / ".claude.json").read_text()
    assert (await shell("status")).code == NOT_RUNNING
    await shell("uninstall")
    assert (settings.read_text(), settings.stat().st_mode & 0o777) == ("{}", 0o644)


async def test_a_wrong_token_changes_nothing(shell: Shell, tmp_path: Path) -> None:
    """`init --server` tries the server with the token before it changes settings."""
    (tmp_path / "token").write_text(TOKEN)
    async with serve(tmp_path / "other") as server:
        remote = ("--server", server.url, "--token-file", tmp_path / "token")
        refused = await shell("init", "--agent", "gemini", *remote)

    assert "the token is not valid for this server" in refused.err
    assert not (tmp_path / ".gemini").exists()


async def test_project_files_work_on_every_machine(shell: Shell, tmp_path: Path) -> None:
    """The files for a team contain no path of this machine, and block nobody who has no server."""
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").touch()

    agents = (word for name in ("claude", "codex", "gemini", "opencode") for word in ("--agent", name))
    done = await shell("init", "--project", "--server", "https://bench.example", "--no-check", *agents)

    assert done.code == 0, done.err
    names = (".claude/settings.json", ".mcp.json", ".codex/config.toml", ".codex/hooks.json", ".gemini/settings.json")
    for name in names:
        text = (tmp_path / name).read_text()
        assert "claudebench" in text
        assert "python" not in text
        assert "onFailure" not in text
        assert str(tmp_path) not in text
    assert "const IS_REQUIRED = false" in (tmp_path / ".opencode" / "plugins" / "claudebench.js").read_text()


def test_the_service_files_are_valid(tmp_path: Path) -> None:
    """Systemd accepts the unit and runs the exact words; launchd's property list can be read."""
    program = tmp_path / "a b $HOME %h"
    program.symlink_to("/bin/true")
    (tmp_path / UNIT).write_text(systemd_unit((str(program), "up")))

    if shutil.which("systemd-analyze"):
        environment = {**os.environ, "XDG_RUNTIME_DIR": str(tmp_path)}
        command = ("systemd-analyze", "--user", "verify", str(tmp_path / UNIT))
        checked = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert (checked.returncode, checked.stderr) == (0, "")
    facts = plistlib.loads(launchd_agent((str(program), "up"), tmp_path / "log").encode())
    assert facts["ProgramArguments"] == [str(program), "up"]


async def test_doctor_reports_agents_that_are_not_set_up(shell: Shell, tmp_path: Path) -> None:
    """`doctor` has a line for each agent on this machine, with the command that guards it."""
    (tmp_path / ".gemini").mkdir()

    async def gemini() -> dict[str, str]:
        report = json.loads((await shell("doctor", "--json")).out)
        return next(each for each in report["checks"] if each["name"] == "gemini")

    before = await gemini()
    await shell("init", "--server", "https://bench.example", "--agent", "gemini", "--no-check")

    assert (before["level"], before["fix"]) == ("warning", "claudebench init")
    assert before["message"].startswith("nothing is guarded: ")
    assert (await gemini())["message"].startswith("set up, not checked")
