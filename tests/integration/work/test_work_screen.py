"""The screen of `claudebench work` shows the queue on a real terminal, and prints lines without one."""

from __future__ import annotations

import json
import re
import shlex
import signal
import sys
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from rich.cells import cell_len
from tests.integration.repositories import commit_files, scratch_repository
from tests.support.terminal import SEQUENCE, open_terminal

from claudebench.testing import eventually
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.terminal import Terminal

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
COLUMNS = 80
ROWS = 24
ERASE_LINE = "\x1b[2K"
SECRET = "ghp_" + "a1B2c3D4e5F6" * 3
HOSTILE = "\x1b]0;x\x07[red]"
ESCAPED = r"\x1b]0;x\x07[red]"
ENDLESS_CHECK = "[ ! -e slow ] || sleep 600"
# Shows the screen of a worker with 32 agents, without the cost of their worktrees.
CROWD = """
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.work.model import TaskStage
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.client.worker.job import Job, create_local_job
from types import SimpleNamespace

def ask(id_, instance_id, call, member=None):
    return SimpleNamespace(id=id_, instance_id=instance_id, call=call, age_ms=0, member=member)

display = WorkerDisplay(json=False)
stages = [TaskStage.WORKING] * 32 + [TaskStage.QUEUED] * 30 + [TaskStage.WAITING_FOR_REPAIR, TaskStage.CHECKING]
for number, stage in enumerate(stages, 1):
    job = Job(create_local_job().task_json | {"id": f"t-{number}", "text": "茶" * 200})
    display.emit(ProgressEvent(ProgressKind.STARTED, job.text, job))
    display.emit(ProgressEvent(ProgressKind.STAGE, job=job, stage=stage, agent="claude"))
    display.emit(ProgressEvent(ProgressKind.OUTPUT, "長い 行 " * 500, job))
for slot, description in enumerate(["t-61", "t-64", "t-64, second try"], 1):
    display.emit(ProgressEvent(ProgressKind.CHECKING, description, slot=slot))
display.emit(ProgressEvent(ProgressKind.CHECK_ENDED, slot=1))
questions = [ask(f"q-{number}", "claude-1", "echo\\n" * 99) for number in range(1, 33)]
display.emit(ProgressEvent(ProgressKind.QUESTIONS, questions=[ask("q-99", "claude-2", "ls", "bob"), *questions]))
with display.show():
    input()
"""


class WatchedShop:
    """A repository and its workspace. A task's description is the script of its agent."""

    def __init__(self, home: Path, server: Server, client: RawClient) -> None:
        self.client = client
        self._top = scratch_repository(home / "shop", {"list": "start\n"})
        self._address = ("--url", server.url, "--workspace", client.path.split("/")[2])
        self._environment = isolated_environment(home)
        self._agent = home / "agent.sh"
        self._agent.write_text('eval "$1"')

    @asynccontextmanager
    async def work(self, *options: str, check: str = ENDLESS_CHECK, stdout: str = "") -> AsyncIterator[Terminal]:
        """Run `claudebench work` on a terminal. `stdout` is a redirection in the notation of the shell."""
        program = ("--", "sh", str(self._agent), "{description}")
        arguments = (*self._address, *options, *program)
        work = (sys.executable, "-m", "claudebench", "work", "--no-sandbox", "--check", check, *arguments)
        command = ("sh", "-c", f"exec {shlex.join(work)} {stdout}")
        async with open_terminal(command, self._environment, self._top, columns=COLUMNS, rows=ROWS) as terminal:
            yield terminal
            for number in (signal.SIGINT, signal.SIGTERM):  # the second signal ends the agents and the check
                with suppress(ProcessLookupError):
                    terminal.process.send_signal(number)
            await eventually(lambda: terminal.process.returncode is not None)

    async def ask(self, command: str) -> str:
        """Open a question of the guard, and return its id."""
        call = {"tool": "Bash", "params": {"command": command}}
        question = await self.client.call("approval.request", **call, reason="it is risky")
        return str(question["id"])


@pytest.fixture
def shop(tmp_path: Path, shared: Server, asking: RawClient) -> WatchedShop:
    return WatchedShop(tmp_path, shared, asking)


def last_frame(terminal: Terminal) -> str:
    """Return the newest frame that is certainly complete, because the next one has begun."""
    frames = [SEQUENCE.sub("", part).replace("\r", "") for part in terminal.output.split(ERASE_LINE)[1:-1]]
    return next(filter(None, reversed(frames)), "")


async def wait_for_frame(terminal: Terminal, *patterns: str) -> None:
    """Wait until one frame matches all patterns."""
    try:
        await eventually(lambda: all(re.search(pattern, last_frame(terminal)) for pattern in patterns))
    except AssertionError:
        pytest.fail(f"the terminal shows:\n{last_frame(terminal) or terminal.output}")


async def test_the_screen_shows_the_queue(shop: WatchedShop) -> None:
    """The screen shows who works, the check, what waits and open questions, with no secret or control character."""
    await shop.client.call("task.create", text="Slow down", description="touch slow")
    async with shop.work("--agents", "2") as terminal:
        await wait_for_frame(terminal, "checking t-1")
        await shop.client.call("task.create", text="Add tax", description="touch tax")
        await shop.client.call("task.create", text=HOSTILE, description=f"echo '{HOSTILE} {SECRET}'; sleep 600")
        await shop.client.call("task.create", text="Print a receipt", dependsOn=["t-3"])
        question_id = await shop.ask(f"deploy {HOSTILE}")

        await wait_for_frame(
            terminal,
            rf"t-3 +sh +working +\d+ s +{re.escape(ESCAPED)} +{re.escape(ESCAPED)}",
            r"checking t-1 · [1-9]\d* s",
            "waits for its check: t-2",
            rf"{question_id} +an agent asks, \d+ s: deploy .*\nanswer with: claudebench approval watch",
            "1 working · 1 checking · 1 waiting · 1 in the backlog",
        )
        await shop.client.call("approval.close", id=question_id, reason="the agent has ended")
        await eventually(lambda: "approval" not in last_frame(terminal))

    assert "\x1b]" not in terminal.output
    assert SECRET[:10] not in terminal.output


async def test_the_first_check_shows_its_step_and_output(shop: WatchedShop, tmp_path: Path) -> None:
    """The latest line of the setup and then of the check appears, with no secret or control character."""
    (tmp_path / "output").write_text(f"first\n{HOSTILE} {SECRET}\n")
    setup = f"echo Resolving; until [ -e {tmp_path}/go ]; do sleep 0.05; done"
    async with shop.work("--setup", setup, check=f"cat {tmp_path}/output; sleep 600") as terminal:
        await wait_for_frame(terminal, "setup: Resolving")
        (tmp_path / "go").touch()
        await wait_for_frame(terminal, r"check: \[red\] ")

    assert "\x1b]" not in terminal.output
    assert SECRET[:10] not in terminal.output


async def test_an_interrupted_trial_names_the_options(shop: WatchedShop, tmp_path: Path) -> None:
    """The trial of a guess shows its output, and after Ctrl-C how to pass other commands."""
    commit_files(tmp_path / "shop", {"Makefile": "test:\n\t@echo Collecting; sleep 600\n"})
    async with shop.work(check="ask") as terminal:
        await wait_for_frame(terminal, "check: Collecting")
        terminal.process.send_signal(signal.SIGINT)
        await terminal.has_shown("--setup CMD --check CMD")

    assert "Traceback" not in terminal.output


async def test_the_screen_fits_with_32_agents(tmp_path: Path) -> None:
    """Lists and lines are cut to the terminal's size, also after a resize, and a colleague's question is left out."""
    command = (sys.executable, "-c", CROWD)
    async with open_terminal(command, isolated_environment(tmp_path), columns=COLUMNS, rows=ROWS) as terminal:

        def fits(columns: int, rows: int) -> bool:
            lines = last_frame(terminal).split("\n")
            return len(lines) < rows and max(map(cell_len, lines)) <= columns and "32 working" in lines[-1]

        running = r"and \d+ more\nchecking t-64 · .*\nchecking t-64, second try"
        await wait_for_frame(terminal, "t-1 +claude", running, "another repair: t-63", "q-1 ")
        assert fits(COLUMNS, ROWS)
        assert "q-99" not in terminal.output
        terminal.resize(30, 8)
        await eventually(lambda: fits(30, 8))


@pytest.mark.parametrize("options", [(), ("--json",)])
async def test_a_file_gets_each_check_and_question_once(shop: WatchedShop, tmp_path: Path, options: tuple[str]) -> None:
    """If stdout is not a terminal, it has one line for each check and each question, even if stderr is a terminal."""
    log = tmp_path / "log"
    log.touch()
    await shop.client.call("task.create", text="Slow down", description="touch slow")
    async with shop.work(*options, stdout=f"> {log}"):
        await eventually(lambda: re.search("checking.*t-1", log.read_text()))
        first_id = await shop.ask("deploy\nnow")
        await eventually(lambda: first_id in log.read_text())
        second_id = await shop.ask("publish")
        await eventually(lambda: second_id in log.read_text())

    lines = log.read_text().splitlines()
    if options:
        lines = ["{event} {text}".format(**json.loads(line)) for line in lines]
    assert [line.split()[-1] for line in lines if "checking" in line] == ["main", "t-1"]
    assert [line.split()[-1] for line in lines if "claudebench approval allow" in line] == [first_id, second_id]


async def test_a_mistyped_check_is_not_called_waiting_for_tasks(shop: WatchedShop) -> None:
    """The worker states that no task starts, and how to choose another check."""
    await shop.client.call("task.create", text="Add tax")
    async with shop.work(check="ture") as terminal:
        await terminal.has_shown("No task starts until the check passes.* --check ask.* 1 in the backlog")

    assert "waits for tasks" not in terminal.output


async def test_the_repair_task_can_be_a_number(shop: WatchedShop) -> None:
    """`--repair 1` means t-1."""
    await shop.client.call("task.create", text="Fix the check", description="sleep 600")
    async with shop.work("--repair", "1", check="false") as terminal:
        await terminal.has_shown("t-1 repairs it first .* t-1 sh working")
