"""A process that is killed while it saves or restores loses nothing, and a repeated undo does the rest.

A forked process kills itself before its n-th step: a file operation or an SQL statement.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import traceback
import warnings
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

import psutil
import pytest
from tests.support.git import git
from tests.support.undo import GIT_USER, Developer, create_shop, list_calls, read_tree, run_shell, undo
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo import contents, scanner
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.testing import RawClient, Server

CHANGES = (
    "COMMIT",
    "PRAGMA wal",
    *(f"os.{name}" for name in ["rename", "remove", "rmdir", "mkdir", "link", "symlink", "chmod"]),
)
FILE_EVENTS = ("open", *CHANGES, "os.listdir", "shutil.", "subprocess.Popen", "tempfile.")
SAMPLES = 2


class Accident(NamedTuple):
    """What the agent runs, and what the user does after it."""

    command: str
    later: str = ""


ACCIDENTS = {
    "files": Accident("chmod 700 docs; rm -r docs/api .env; mv run.sh src; ln -sfn a.md docs/latest; mkdir -p new/a"),
    "kinds": Accident("rm -r docs .env; echo x > docs; mkdir .env; touch .env/a; mv src lib; ln -s lib src"),
    "merge": Accident("sed -i 2d src/app.py src/auth.py", "echo mine >> src/app.py"),
    "large file": Accident("mv shop.db old.db; echo > shop.db"),
    "history": Accident("git stash clear; git branch -qD old; git reflog expire --expire=now --all; git prune"),
    ".git": Accident("rm -rf .git"),
    "checkout": Accident("rm -rf ../shop"),
}


def run_killed(data: Path, work: Callable[[LocalSnapshots], object], step: int) -> list[str]:
    """Let a process work until a step. If it has fewer, it ends, and the result has the name of each."""

    def take_step(name: str) -> None:
        if len(steps) == step:
            os.kill(os.getpid(), signal.SIGKILL)
        steps.append(name.replace("\n", " "))

    steps: list[str] = []
    reading, writing = os.pipe()
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # pytest has a thread
        child = os.fork()
    if not child:
        try:
            snapshots = LocalSnapshots(data, "ada")
            snapshots.commits_each_step = True
            snapshots.journal.run("SELECT 1").connection.set_trace_callback(lambda sql: take_step(sql[:20]))
            sys.addaudithook(lambda name, _: take_step(name) if name.startswith(FILE_EVENTS) else None)
            work(snapshots)
            os.write(writing, "\n".join(steps).encode())
        except BaseException:  # noqa: BLE001 - the child must not return into pytest
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as pipe:
        names = pipe.read().splitlines()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == (0 if names else -signal.SIGKILL)
    return names


def read_all(shop: Path) -> tuple[object, ...]:
    """Return the files of a checkout, and its history with the contents. No temporary file may be among them."""
    assert not list(shop.rglob(os.fsdecode(scanner.TEMPORARY)))
    return read_tree(shop), git(shop, "log", "--patch", "main", "old"), git(shop, "stash", "list", "--patch")


class Scene:
    """Plays an accident on copies of one checkout, with a kill in one of its parts."""

    def __init__(self, folder: Path, accident: Accident) -> None:
        self.accident = accident
        self.template = create_shop(folder / "template")
        self.place = folder / "run"
        self.shop = folder / "run/shop"
        self.data = folder / "run/data"
        shutil.rmtree(self.template / ".git/hooks")
        git(self.template, "branch", "old", git(self.template, "commit-tree", "stash^{tree}", "-m", "old"))
        (self.template / "shop.db").write_bytes(b"\0" * (contents.COPIED_BYTES_MAX + 1))
        self.copy()
        self.run(accident.later)
        self.expected = read_all(self.shop)

    def copy(self) -> None:
        """Begin anew."""
        shutil.rmtree(self.place, ignore_errors=True)
        shutil.copytree(self.template, self.shop, symlinks=True)

    def run(self, command: str) -> None:
        """Run a command line in the checkout."""
        if command:
            subprocess.run(("bash", "-ec", command), cwd=self.shop, env=os.environ | GIT_USER, check=True)

    def play(self, part: str, step: int) -> list[str]:
        """Kill the process at a step of `begin`, `end` or `undo`, finish with the next, and check the result."""
        self.copy()
        steps = run_killed(self.data, lambda killed: killed.begin(self.shop, "bob"), step) if part == "begin" else []
        with closing(LocalSnapshots(self.data)) as snapshots:
            for late_end in snapshots.requests.background:
                snapshots.run(late_end)  # type: ignore[arg-type]
            snapshots.begin(self.shop)
        self.run(self.accident.command)
        if part == "end":
            steps = run_killed(self.data, lambda killed: killed.run(killed.requests.end("ada")), step)
        with closing(LocalSnapshots(self.data, "ada")) as snapshots:
            snapshots.run(snapshots.requests.end("ada"))
        self.run(self.accident.later)
        damaged = read_tree(self.shop)
        if part == "undo":
            steps = run_killed(self.data, lambda killed: killed.undo("ada"), step)
        with closing(LocalSnapshots(self.data)) as snapshots:
            snapshots.undo("ada")
            assert read_all(self.shop) == self.expected, f"killed at step {step}"
            calls = snapshots.run(snapshots.requests.list_calls("w", "", 10)).calls
            for call in (each for each in calls if each.summary == "undo ada"):
                snapshots.undo(call.id)
            assert read_tree(self.shop) == damaged, f"killed at step {step}"
        return steps


@pytest.fixture
def _small_files_are_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(contents, "COPIED_BYTES_MAX", 20_000)


@pytest.mark.usefixtures("_small_files_are_large")
@pytest.mark.parametrize(("name", "part"), [("files", "end"), ("kinds", "undo"), (".git", "undo")])
def test_a_kill_at_some_steps_loses_nothing(tmp_path: Path, name: str, part: str) -> None:
    """The next process finishes the undo, which can then be undone."""
    scene = Scene(tmp_path, ACCIDENTS[name])
    changing = [at for at, step in enumerate(scene.play(part, -1)) if step.startswith(CHANGES)]
    for sample in range(1, SAMPLES + 1):
        scene.play(part, changing[len(changing) * sample // (SAMPLES + 1)])


@pytest.mark.soak
@pytest.mark.usefixtures("_small_files_are_large")
@pytest.mark.parametrize(
    ("name", "part"), [("files", "begin"), *((name, part) for name in ACCIDENTS for part in ("end", "undo"))]
)
def test_a_kill_at_any_step_loses_nothing(tmp_path: Path, name: str, part: str) -> None:
    """The same is true for each step that changes a file or commits. Other steps leave nothing that a kill keeps."""
    scene = Scene(tmp_path, ACCIDENTS[name])
    steps = scene.play(part, -1)
    changing = [at for at, step in enumerate(steps) if step.startswith(CHANGES)]
    print(f"{len(changing)} of {len(steps)} steps")  # noqa: T201 - for `-s`
    for step in changing:
        scene.play(part, step)


def find_process(server: Server) -> psutil.Process:
    """Return the process of the snapshots."""
    return next(each for each in psutil.Process(server.pid).children(True) if "undo.process" in each.cmdline()[-1])


async def test_the_process_is_killed_during_a_call(
    shared: Server, ada: Developer, operator: RawClient, shop: Path
) -> None:
    """The next process ends the call, and all of it can be undone."""
    before = read_tree(shop)
    async with ada.calling("Bash", {"command": "./tidy"}):
        await run_shell(shop, "rm -r docs")
        (process := find_process(shared)).kill()
        await eventually(lambda: not process.is_running())
        await run_shell(shop, "sed -i d src/app.py")
    (call,) = await list_calls(operator)
    await undo(operator, call["id"])

    assert (call["instanceId"], read_tree(shop)) == (ada.name, before)


async def test_the_server_is_killed_during_a_call(server: Server, workspace: str, shop: Path) -> None:
    """The call is saved. A user may have worked before the next start, so only deleted files return unasked."""
    before = read_tree(shop)
    async with server.client(workspace=workspace) as agents:
        ada = await Developer(agents, shop).join()
        await ada.run("./tidy", tool_use_id="never-ends")
    await server.kill()
    await run_shell(shop, "rm -r docs && echo more >> src/app.py")
    await server.start()
    async with server.client(workspace=workspace, token=server.operator_token) as operator:
        (call,) = await list_calls(operator)
        unnamed = await undo(operator, call["id"])
        await undo(operator, call["id"], ".")

    assert (call["instanceId"], unnamed["files"], read_tree(shop)) == (ada.name, 3, before)
