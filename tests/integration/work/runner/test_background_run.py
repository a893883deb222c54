"""`work --detach` keeps a run in the background, also when the user's own agent starts it."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.command_line import CommandResult, run_command
from tests.integration.repositories import commit_files
from tests.integration.work.backlog import CHECK, Backlog
from tests.support.pages import read_page
from tests.support.terminal import open_terminal

from claudebench.cli.detached import process as detached_process
from claudebench.testing import eventually, serve
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="session")
CLAUDEBENCH = (sys.executable, "-m", "claudebench")
SLEEPING_TASK = "echo $$ > ~/pid.new; mv ~/pid.new ~/pid; sleep 600"
# The installed agent, which only has to be found.
INSTALLED_CLAUDE = '#!/bin/sh\ncase $1 in --version) echo "99.0.0 (Claude Code)";; -p|--print) env > ~/env;; esac\n'
# The user's interactive agent. It marks its shell as Claude Code does, and stays until ~/quit exists.
SESSION = """
until [ -e ~/orphaned ]; do sleep 0.05; done
CLAUDECODE=1 CLAUDE_CODE_SESSION_ID=s1 sh -c "$1" > ~/out 2> ~/err
echo $? $$ > ~/code.new; mv ~/code.new ~/code
until [ -e ~/quit ]; do sleep 0.05; done
"""


class BackgroundShop:
    """A backlog whose commands share a data directory."""

    def __init__(self, backlog: Backlog, data_dir: Path) -> None:
        self.backlog = backlog
        self.home = backlog.home
        self.settings = self.home / "config/claudebench/projects.toml"
        self.variables = backlog.variables | {"CLAUDEBENCH_DATA_DIR": str(data_dir)}
        (self.home / "bin").mkdir()
        browser = self.install("browser", '#!/bin/sh\necho "$1"; echo "$1" > ~/opened\n')
        self.environment = isolated_environment(self.home) | self.variables | {"BROWSER": str(browser)}
        self.environment["PATH"] = f"{self.home}/bin:{os.environ['PATH']}"

    def install(self, name: str, script: str) -> Path:
        """Put a program on the PATH of `environment`."""
        (self.home / "bin" / name).write_text(script)
        (self.home / "bin" / name).chmod(0o700)
        return self.home / "bin" / name

    def start_words(self, *options: str, check: str = CHECK) -> tuple[str, ...]:
        """Return the arguments that start a run with the scripted agent."""
        return ("work", "--detach", "--check", check, *options, *self.backlog.address, *self.backlog.program)

    async def run(self, *words: str) -> CommandResult:
        """Run a command in the repository."""
        return await run_command(self.backlog.shop, *words, environment=self.variables)

    async def run_fresh(self, *words: str) -> CommandResult:
        """Run a command in a new interpreter, which has the programs of `install`."""
        process = await asyncio.create_subprocess_exec(
            *CLAUDEBENCH, *words, cwd=self.backlog.shop, env=self.environment,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
        out, err = await process.communicate()
        return CommandResult(await process.wait(), out.decode(), err.decode())

    async def start(self, *options: str) -> int:
        """Start a run, and return its process id."""
        started = await self.run(*self.start_words("--json", *options))
        assert started.code == 0, started.err
        return int(json.loads(started.out.splitlines()[-1])["pid"])

    async def read_runs(self) -> list[dict[str, Any]]:
        """Return the runs that `status` lists."""
        return list(json.loads((await self.run("status", "--json")).out).get("runs", []))

    async def wait_for_state(self, state: str) -> dict[str, Any]:
        """Return the run once it is in a state."""

        async def find() -> dict[str, Any] | None:
            return next((run for run in await self.read_runs() if run["state"] == state), None)

        return dict(await eventually(find))

    async def run_in_session(self, *words: str, prefix: str = "") -> CommandResult:
        """Run a command in the shell of an agent, which is no descendant of whatever has started the tests."""
        for name in ("code", "orphaned"):
            (self.home / name).unlink(missing_ok=True)
        (self.home / "claude").write_text(SESSION)
        line = f"{prefix} {shlex.join((*CLAUDEBENCH, *words))}"
        starter = await asyncio.create_subprocess_exec(
            "sh", "-c", 'sh ~/claude "$0" &', line, cwd=self.backlog.shop, env=self.environment, start_new_session=True
        )
        await starter.wait()
        (self.home / "orphaned").touch()
        await self.backlog.wait_for_file("code")
        code = int((self.home / "code").read_text().split()[0])
        return CommandResult(code, (self.home / "out").read_text(), (self.home / "err").read_text())

    async def close(self) -> None:
        """End the sessions and the runs that are left."""
        (self.home / "quit").touch()
        for run in await self.read_runs():
            if run["state"] in {"starting", "running"}:
                os.kill(run["pid"], signal.SIGKILL)


def has_exited(pid: int) -> bool:
    with suppress(psutil.NoSuchProcess):
        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    return True


@pytest.fixture
async def shop(backlog: Backlog) -> AsyncIterator[BackgroundShop]:
    opened = BackgroundShop(backlog, backlog.home / "data")
    yield opened
    await opened.close()


@pytest.fixture
async def own_shop(tmp_path: Path) -> AsyncIterator[BackgroundShop]:
    """A repository whose user has their own server, and has set up Claude Code."""
    async with serve(tmp_path / "data") as server, server.client(workspace="shop") as client:
        opened = BackgroundShop(Backlog(tmp_path, server, client), server.data_dir)
        opened.install("claude", INSTALLED_CLAUDE)
        await opened.run_fresh("init", "--agent", "claude", "--workspace", "shop")
        yield opened
        await opened.close()


async def confirm_commands(shop: BackgroundShop) -> None:
    confirmed = await shop.run("work", "--check", CHECK, "--until-empty", "--", "true")
    assert confirmed.code == 0, confirmed.err


async def test_a_run_outlives_its_terminal_and_carries_out_a_merge(shop: BackgroundShop) -> None:
    """The review page opens, and after kill -9 of the shell a new task lands and the browser's merge is done."""
    backlog = shop.backlog
    line = f"{shlex.join((*CLAUDEBENCH, *shop.start_words()))}; echo exit $?; sleep 600"
    async with open_terminal(("sh", "-c", line), shop.environment, backlog.shop, columns=200, rows=40) as terminal:
        await terminal.shows("exit 0")
        await terminal.shows("claudebench work --stop")
        await backlog.wait_for_file("opened")
        os.killpg(terminal.process.pid, signal.SIGKILL)

    await backlog.add("")
    await backlog.wait_for_state("t-1", "landed")
    await backlog.request_merge("t-1")

    await eventually((backlog.shop / "t-1").exists)
    assert "has been running for" in (await shop.run("status")).out

    async def read_notices() -> list[str]:
        return [notice["text"] for notice in (await backlog.client.call("problem.list"))["runNotices"]]

    (notice,) = await eventually(read_notices)
    assert "are idle" in notice
    log = (await shop.run("logs", "--work")).out
    assert "t-1   landed" in log
    assert "code=" not in log
    assert "review --web" not in notice + log


async def test_the_first_confirmation_is_asked_on_the_terminal(shop: BackgroundShop) -> None:
    """Ctrl-C at the question starts nothing, and a yes starts the run."""
    backlog = shop.backlog
    commit_files(backlog.shop, {"claudebench.toml": '[work]\ncheck = "true"\n'})
    command = (*CLAUDEBENCH, "work", "--detach", *backlog.address, *backlog.program)
    line = f"trap : INT; for try in 1 2; do {shlex.join(command)}; echo exit $?; done; sleep 600"
    async with open_terminal(("sh", "-c", line), shop.environment, backlog.shop, columns=200, rows=40) as terminal:
        await terminal.shows("[y/n]")
        terminal.type("\x03")
        await terminal.shows("exit 130")
        await eventually(lambda: terminal.text.count("[y/n]") == 2)
        terminal.type("y\r")
        await terminal.shows("exit 0")

    assert [run["state"] for run in await shop.read_runs()] == ["running"]


async def test_of_two_starts_at_once_one_is_refused(shop: BackgroundShop) -> None:
    """The other one has registered its worker by the time it returns."""
    results = await asyncio.gather(shop.run(*shop.start_words()), shop.run(*shop.start_words()))

    started, refused = sorted(results, key=lambda result: result.code)
    assert (started.code, refused.code) == (0, 2)
    assert "already has a background run" in refused.err
    assert "code=" not in started.out  # a script gets no sign-in link
    (worker,) = (await shop.backlog.client.call("instance.list"))["instances"]
    assert worker["instanceId"].startswith("background-")


async def test_a_run_that_cannot_take_a_task_does_not_start(shop: BackgroundShop) -> None:
    """The caller gets the check's output and an exit code, and nothing stays."""
    failed = await shop.run(*shop.start_words(check="echo broken | tr a-z A-Z; exit 1"))

    assert failed.code == 2
    assert "BROKEN" in failed.out + failed.err
    assert "no background run was started" in failed.err
    assert await shop.read_runs() == []


async def test_stop_waits_until_the_run_has_cleaned_up(shop: BackgroundShop) -> None:
    """A running task may finish, and the worker leaves the server."""
    backlog = shop.backlog
    pid = await shop.start()
    await backlog.add("wait_until test -e ~/go; touch done")
    await backlog.wait_for_file("runs")

    stopping = asyncio.create_task(shop.run("work", "--stop"))

    async def is_stopping() -> bool:
        return "stopping" in (await shop.run("logs", "--work")).out

    await eventually(is_stopping)
    assert not stopping.done()
    backlog.release()

    assert (await stopping).out == "stopped\n"
    assert backlog.landed == ["t-1"]
    assert (await backlog.client.call("instance.list"))["instances"] == []
    assert await shop.read_runs() == []
    await eventually(lambda: has_exited(pid))
    assert "no background run" in (await shop.run("work", "--stop")).out


async def test_a_killed_run_is_shown_as_ended(shop: BackgroundShop) -> None:
    """Its agent ends with it, and the next run starts."""
    pid = await shop.start()
    await shop.backlog.add(SLEEPING_TASK)
    await shop.backlog.wait_for_file("pid")

    os.kill(pid, signal.SIGKILL)

    await shop.wait_for_state("killed")
    await eventually(lambda: has_exited(int((shop.home / "pid").read_text())))
    assert "has ended, because its process was killed" in (await shop.run("status")).out
    (record,) = (shop.home / "data/runs").glob("*/run.json")
    record.write_text(json.dumps(json.loads(record.read_text()) | {"since": 1}))
    assert "the machine was restarted" in (await shop.run("status")).out
    assert await shop.start() != pid


async def test_a_killed_run_keeps_its_own_command(shop: BackgroundShop) -> None:
    """It has the variables that skip hooks. A run in a terminal that has begun later does not replace it."""
    shop.environment["SKIP"] = "pre-commit"
    started = await shop.run_fresh(*shop.start_words("--json", "--agents", "2"))
    pid = json.loads(started.out.splitlines()[-1])["pid"]
    await shop.run("work", "--until-empty", *shop.backlog.address, *shop.backlog.program)
    os.kill(pid, signal.SIGKILL)
    await shop.wait_for_state("killed")

    (run,) = await shop.read_runs()

    assert run["command"].startswith("SKIP=pre-commit claudebench work --detach --agents 2 ")


async def test_advice_repeats_the_command_of_a_killed_run(shop: BackgroundShop) -> None:
    """The home screen and review report its end until the next run, and name its options, except saved ones."""
    address = shop.backlog.address
    os.kill(await shop.start("--agents", "2"), signal.SIGKILL)
    await shop.wait_for_state("killed")
    await shop.backlog.add("true")
    command = shlex.join(("claudebench", "work", "--detach", "--agents", "2", *address, *shop.backlog.program))

    home = (await shop.run(*address[:2])).err
    review = (await shop.run("review", *address)).out

    for screen in (home, review):
        assert "has ended, because its process was killed · it was last active on " in screen
        assert screen.count(command) == 2, screen
    await shop.run("work", "--until-empty", *address, *shop.backlog.program)
    assert await shop.read_runs() == []


async def test_status_shows_a_tasks_question(own_shop: BackgroundShop) -> None:
    """It names the command that answers it."""
    await own_shop.backlog.add("true")
    await own_shop.backlog.work()

    assert "claudebench task answer t-1" in (await own_shop.run("status")).out


async def test_the_dashboard_shows_a_run_and_why_it_has_ended(own_shop: BackgroundShop) -> None:
    """`work --stop` dismisses the notice."""
    browser = own_shop.backlog.client
    pid = await own_shop.start()
    assert "background-" in await read_page(browser, "/agents")

    os.kill(pid, signal.SIGKILL)

    await own_shop.wait_for_state("killed")
    assert "because its process was killed" in await read_page(browser, "/")
    await own_shop.run("work", "--stop")
    assert "background run" not in await read_page(browser, "/")


async def test_a_run_until_empty_reports_why_it_has_ended(shop: BackgroundShop) -> None:
    """The pause with which it has ended is a part of the reason."""
    await shop.backlog.add("touch work; cd ~/shop; touch bad; git add bad; git commit -qm 'Break main'")
    await shop.start("--until-empty")

    await shop.wait_for_state("drained")

    assert "because nothing more could run: The check" in (await shop.run("status")).out


async def test_the_log_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It keeps the newest lines, in two files."""
    monkeypatch.setattr(detached_process, "LOG_BYTES_MAX", 1000)
    monkeypatch.setattr("logging.raiseExceptions", True)
    with detached_process.RunLog(tmp_path / "log") as log:
        for number in range(500):
            log.write(f"line {number}\n")

    assert [(tmp_path / name).stat().st_size <= 1000 for name in ("log", "log.1")] == [True, True]
    assert not (tmp_path / "log.2").exists()
    assert "line 499" in (tmp_path / "log").read_text()


async def test_an_unattended_agent_starts_no_run(shop: BackgroundShop) -> None:
    """Neither another session nor an empty environment hides its worker."""
    backlog = shop.backlog
    hide = "import os, sys; os.setsid(); os.execve(sys.argv[1], sys.argv[1:], {'HOME': os.environ['HOME']})"
    line = shlex.join((sys.executable, "-c", hide, *CLAUDEBENCH, *shop.start_words()))
    await backlog.add(f"({line} 2> ~/refusal &); wait_until test -s ~/refusal")

    await backlog.work()

    assert "only the user can do this" in (shop.home / "refusal").read_text()


@pytest.mark.parametrize("command", ["stop", "uninstall"])
async def test_a_run_ends_with_its_server_or_its_guard(command: str, own_shop: BackgroundShop) -> None:
    """`uninstall` also names the worktrees that it leaves."""
    pid = await own_shop.start()

    result = await own_shop.run(command)

    assert "stopping the background run" in result.err
    await eventually(lambda: has_exited(pid))
    assert (f"worktrees remain in {own_shop.backlog.shop}.worktrees" in result.out) == (command == "uninstall")


async def test_a_run_takes_nothing_from_the_agent_that_starts_it(own_shop: BackgroundShop) -> None:
    """It has the user's environment and settings, opens the browser, and outlives the session."""
    await confirm_commands(own_shop)
    settings = own_shop.settings.read_text()
    redirections = "BROWSER=echo CLAUDEBENCH_TOKEN=stolen-from-the-session CLAUDEBENCH_WORKSPACE=other"
    redirections += " XDG_CONFIG_HOME=/tmp/other PATH=/tmp/other"

    started = await own_shop.run_in_session("work", "--agent", "claude", "--budget", "5M", prefix=redirections)

    assert started.code == 0, started.err
    assert "code=" not in started.out + started.err
    await own_shop.backlog.wait_for_file("opened")
    session_pid = int((own_shop.home / "code").read_text().split()[1])
    (run,) = await own_shop.read_runs()
    assert session_pid not in [parent.pid for parent in psutil.Process(run["pid"]).parents()]
    os.killpg(os.getpgid(session_pid), signal.SIGKILL)
    await own_shop.backlog.add("")
    await eventually(lambda: (own_shop.home / "env").exists() and (own_shop.home / "env").read_text())
    environment = (own_shop.home / "env").read_text()
    assert not [word for word in ("CLAUDECODE", "SESSION_ID", "stolen", "/tmp/other") if word in environment]
    assert own_shop.settings.read_text() == settings


async def test_an_agent_starts_only_what_the_user_has_confirmed(own_shop: BackgroundShop) -> None:
    """Other options, a missing budget and unconfirmed commands are refused, and nothing is saved."""
    allowed = ("work", "--agent", "claude", "--budget", "5M", "--detach")

    async def refuse(*words: str, prefix: str = "") -> str:
        settings = own_shop.settings.read_text()
        refused = await own_shop.run_in_session(*words, prefix=prefix)
        assert (refused.code, own_shop.settings.read_text()) == (2, settings)
        return refused.err

    assert "has not confirmed" in await refuse(*allowed)
    await confirm_commands(own_shop)
    assert "needs a budget" in await refuse("work", "--detach")
    assert "may pass only" in await refuse(*allowed, "--check", "")
    assert "may pass only" in await refuse(*allowed, "--", "true", prefix="XDG_CONFIG_HOME=~/other")
    commit_files(own_shop.backlog.shop, {"claudebench.toml": '[work]\ncheck = "true"\n'})
    assert "has not confirmed" in await refuse(*allowed)
    assert await own_shop.read_runs() == []


async def test_an_agent_can_ask_to_stop_a_run(own_shop: BackgroundShop) -> None:
    """The form that the guard shows to the user needs no budget."""
    assert "no background run" in str(await own_shop.run_in_session("work", "--stop"))


async def test_an_agent_can_run_a_demo_or_a_test(shop: BackgroundShop) -> None:
    """With settings and a server of its own, a run is not the user's."""
    backlog = shop.backlog
    shop.environment["XDG_CONFIG_HOME"] = str(shop.home / "user-config")
    words = ("work", "--check", CHECK, "--until-empty", *backlog.address, *backlog.program)

    result = await shop.run_in_session(*words, prefix="XDG_CONFIG_HOME=~/config")

    assert result.code == 0, result.err
