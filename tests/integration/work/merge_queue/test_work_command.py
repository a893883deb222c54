"""`claudebench work` completes a task when its change has passed the check on top of all other work."""

from __future__ import annotations

import asyncio
import os
import pty
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git
from tests.integration.work.backlog import CHECK

from claudebench.base.machine.project import Project
from claudebench.cli.commands.worker import work
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.errors import SettingsError
from claudebench.testing import eventually
from claudebench.testing.server import isolated_environment
from claudebench.work.model import LANDED
from claudebench.work.programs.program import Program
from claudebench.work.runner.worker import WorkerPlan, run_worker
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_dependent_task_begins_at_the_landed_work(backlog: Backlog) -> None:
    """It has the code and the summary of its dependency. The checkout of the user does not change."""
    before = git(backlog.shop, "rev-parse", "HEAD")
    await backlog.add("echo 1 > api; git add api; git commit -qm 'Added the API'; echo 2 >> api")
    await backlog.add("cp api client", dependsOn=["t-1"])

    assert await backlog.work("--agents", "2") == 0

    assert backlog.landed == ["t-1", "t-2"]
    assert git(backlog.shop, "show", f"{LANDED}:client") == "1\n2"
    assert backlog.received("t-2")["dependencies"] == [
        {"id": "t-1", "text": "Change the shop", "summary": "Added the API"}
    ]
    task = await backlog.get("t-2")
    commit = git(backlog.shop, "rev-parse", LANDED)
    assert task["result"] == {"summary": "", "commit": commit, "branch": LANDED, "files": ["client"], "check": "passed"}
    assert task["metadata"]["worktree"] is None
    assert (git(backlog.shop, "rev-parse", "HEAD"), git(backlog.shop, "status", "--porcelain")) == (before, "")


async def test_a_failed_check_goes_back_for_three_rounds(backlog: Backlog) -> None:
    """The agent reads the output in the same worktree. What still fails stays there, and does not land."""
    await backlog.add("if again; then mv bad good; else touch bad; fi")
    await backlog.add("echo try >> bad")

    assert await backlog.work() == 1

    assert (backlog.landed, backlog.runs) == (["t-1"], ["t-1"] * 2 + ["t-2"] * 3)
    feedback = backlog.received("t-2")["feedback"]
    assert (feedback["kind"], feedback["output"].strip(), feedback["round"]) == ("check failed", "bad is there", 3)
    task = await backlog.get("t-2")
    assert (task["status"], task["attempts"]) == ("failed", 1)
    assert task["error"].endswith("fails: bad is there")
    assert git(backlog.shop, "show", f"{task['metadata']['worktree']['branch']}:bad") == "try\ntry\ntry"


async def test_a_conflict_goes_back_and_its_markers_never_land(backlog: Backlog) -> None:
    """The check would pass with the markers. The conflict uses no round, but leaving the markers does."""
    await backlog.add("until [ -e ~/t-2.json ]; do sleep 0.05; done; echo one > list")
    await backlog.add(
        f"if ! again; then until git grep -q one {LANDED}; do sleep 0.05; done; echo two > list; "
        "elif grep -q '\"round\":2' ~/t-2.json; then grep -v '^[<=>]' list | sort > new; mv new list; fi"
    )

    assert await backlog.work("--agents", "2") == 0

    assert git(backlog.shop, "show", f"{LANDED}:list") == "one\ntwo"
    assert backlog.runs.count("t-2") == 3
    assert backlog.received("t-2")["feedback"]["files"] == ["list"]
    assert "markers are still in it" in backlog.prompt("t-2")
    assert len(backlog.texts("conflict")) == 2
    assert (await backlog.get("t-2"))["attempts"] == 1


async def test_only_a_change_completes_a_task(backlog: Backlog, shared: Server) -> None:
    """No change and a question wait for the user, whose answer continues the work. A failure is final."""
    await backlog.add("echo 'This cannot be done'")
    await backlog.add(
        "if grep -q 'In bl[u]e' ~/t-2.json; then echo blue >> paint; else touch paint; report question 'Colour?'; fi"
    )
    await backlog.add("touch half; report failed 'The API is gone'")

    assert await backlog.work("--agents", "3") == 1

    unchanged, asking, failed = [await backlog.get(f"t-{n}") for n in (1, 2, 3)]
    assert (unchanged["question"]["kind"], unchanged["question"]["text"]) == ("no change", "This cannot be done")
    assert (asking["question"]["text"], asking["attempts"]) == ("Colour?", 0)
    assert (failed["status"], failed["error"]) == ("failed", "The API is gone")
    assert (backlog.landed, (await backlog.change("t-3"))["details"]["fileCount"]) == ([], 1)

    async with shared.client(workspace=backlog.address[-1], token=shared.operator_token) as person:
        await person.call("task.answer", id="t-1", accept=True)
        await person.call("task.answer", id="t-2", text="In blue")
    assert await backlog.work() == 0
    assert git(backlog.shop, "show", f"{LANDED}:paint") == "blue"


async def test_a_red_target_blames_no_task(backlog: Backlog) -> None:
    """A check that breaks while an agent works pauses the queue. Later the change lands without a new run."""
    await backlog.add("touch work ~/database-is-down")
    check = "test ! -e ~/database-is-down"

    assert await backlog.work(check=check) == 1

    (pause,) = backlog.texts("paused")
    task = await backlog.get("t-1")
    assert "without any new change" in pause
    assert (task["status"], task["attempts"], task.get("releases", 0)) == ("pending", 0, 0)

    (backlog.home / "database-is-down").unlink()
    assert await backlog.work(check=check) == 0
    assert (backlog.landed, backlog.runs) == (["t-1"], ["t-1"])


async def test_a_task_that_has_landed_is_only_completed(backlog: Backlog) -> None:
    """Git is the authority: if the server did not learn of the landing, no agent runs again."""
    await backlog.add("echo once >> list")
    await backlog.work(check="")
    first = (await backlog.get("t-1"))["result"]
    await backlog.client.call("task.retry", id="t-1")

    assert await backlog.work(check="") == 0

    assert (backlog.landed, backlog.runs, first["check"]) == (["t-1"], ["t-1"], "unchecked")
    assert (await backlog.get("t-1"))["result"] == first


async def test_a_task_that_is_cancelled_during_its_check_does_not_land(backlog: Backlog) -> None:
    """Its work stays on its branch. After a new description, a retry does not land it without the agent."""
    await backlog.add("touch new")
    cancel = f'"{sys.executable}" -m claudebench task cancel t-1 {" ".join(backlog.address)}'

    await backlog.work(check=f"test ! -e new || {cancel}")

    task = await backlog.get("t-1")
    assert (task["status"], backlog.landed) == ("cancelled", [])
    assert git(backlog.shop, "ls-tree", "--name-only", task["metadata"]["worktree"]["branch"], "new")

    await backlog.client.call("task.update", id="t-1", updates={"description": "mv new better"})
    await backlog.client.call("task.retry", id="t-1")
    await backlog.work()
    assert (await backlog.get("t-1"))["result"]["files"] == ["better"]


async def test_a_split_outlasts_a_repair(backlog: Backlog) -> None:
    """The agent that repairs the first part need not split again."""
    parts = """--parts '{"text": "Two"}' --parts '{"text": "Three"}'"""
    await backlog.add(f"if again; then mv bad good; else touch bad; report split One {parts}; fi")

    assert await backlog.work() == 0

    assert backlog.landed == ["t-1", "t-2", "t-3"]


async def test_a_change_that_was_rejected_after_a_kill_goes_back_to_its_agent(backlog: Backlog) -> None:
    """The task had landed and was then cancelled. Its worktree still has the change, which must not land again."""
    await backlog.add("echo run >> new")
    record = backlog.shop / ".git" / "claudebench-tasks"
    copy = backlog.home / "records"
    await backlog.work(check=f"test ! -e new || cp -r {record} {copy}")
    (file,) = copy.glob("*t-1.json")  # as a kill after the landing leaves it
    git(backlog.shop, "branch", f"claudebench/{file.stem}", LANDED)
    file.replace(record / file.name)
    await backlog.client.call("task.retry", id="t-1")
    await backlog.client.call("task.cancel", id="t-1")

    assert (await backlog.review("reject", "t-1", "Wrong")).code == 0
    await backlog.work()

    assert (backlog.runs, backlog.read("new")) == (["t-1", "t-1"], "run\nrun")


async def test_a_program_cannot_complete_its_own_task(backlog: Backlog) -> None:
    """The call is refused, so the change still goes through the merge queue."""
    await backlog.add(f'touch new; "{sys.executable}" -m claudebench task complete t-1; true')
    await backlog.work()

    assert backlog.landed == ["t-1"]


async def test_work_without_a_hook_does_not_land(
    backlog: Backlog, shared: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    """The settings of an agent can look right although its hooks do not run. Then no further task is started."""
    agent = Program(["touch", "new"])
    agent.has_hooks = True
    worktrees = Worktrees(await open_checkout(backlog.shop), Project(target="main"))
    plan = WorkerPlan(programs=[agent], worktrees=worktrees, until_empty=True)
    await backlog.add("")
    await backlog.add("")

    assert not await run_worker(AsyncClient(shared.url, workspace=backlog.address[-1]), plan, WorkerDisplay(json=False))

    shown = capsys.readouterr().out
    assert "touch has worked on t-1, but none of its hooks" in shown
    assert (backlog.landed, "t-2" in shown) == ([], False)


async def test_a_failing_program_does_not_empty_the_queue(backlog: Backlog) -> None:
    """Five tasks lose an attempt. Then the program is paused, and its further runs cost the tasks nothing."""
    for _ in range(12):
        await backlog.add("")
    failing = ("--", "sh", "-c", "echo 'Limit reached'; exit 1")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "worker", *backlog.address, *failing),
        stdout=asyncio.subprocess.PIPE,
        env=isolated_environment(backlog.home),
    )
    assert process.stdout
    async for line in process.stdout:
        if b"released" in line:
            process.terminate()
    await process.wait()

    tasks = (await backlog.client.call("task.list"))["tasks"]
    assert sum(each["attempts"] > 0 for each in tasks) == 5
    assert {each["status"] for each in tasks} == {"pending"}


async def test_a_folder_in_the_way_of_the_check_is_named(backlog: Backlog) -> None:
    """An error of git before the first task pauses the worker with a message, not with a traceback."""
    (backlog.home / "shop.worktrees" / "check").mkdir(parents=True)
    await backlog.add("")
    words = ("work", "--until-empty", "--check", CHECK, *backlog.address, *backlog.program)

    result = await run_command(backlog.shop, *words, environment=backlog.variables)

    assert result.code
    assert "move it away" in result.out
    assert "Traceback" not in result.err


async def test_the_commands_are_confirmed_once(backlog: Backlog) -> None:
    """They are proposed from the user's files on a terminal, and a later change of these files does not alter them."""
    commit_files(backlog.shop, {"Makefile": "test:\n\tfalse\n"})  # it fails, whether or not make is installed
    screen, terminal = pty.openpty()
    os.set_blocking(screen, False)
    clean = {name: value for name, value in os.environ.items() if not name.startswith("CLAUDEBENCH_")}
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "work", "--until-empty", *backlog.address, *backlog.program),
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        cwd=backlog.shop,
        env=clean | backlog.variables,
    )
    shown = bytearray()
    asyncio.get_running_loop().add_reader(screen, lambda: shown.extend(os.read(screen, 4096)))
    try:
        await eventually(lambda: b"What next? [e]" in shown)
        os.write(screen, b"e\n\ntest -e list\n")
        await eventually(lambda: b"Use these commands? [y/n/edit]" in shown)
        os.write(screen, b"y\n")
        assert await process.wait() == 0
    finally:
        asyncio.get_running_loop().remove_reader(screen)
        os.close(screen)
        os.close(terminal)
    await backlog.add("touch new")

    words = ("work", "--until-empty", *backlog.address, *backlog.program)
    later = await run_command(backlog.shop, *words, environment=backlog.variables)

    assert later.out.startswith("sandbox off: ")
    assert (later.code, backlog.landed) == (0, ["t-1"])
    assert (await backlog.change("t-1"))["details"]["check"]["command"] == "test -e list"


async def test_agents_work_only_for_their_repository(backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> None:
    """With another workspace, their reports would reach a task of the same number in that of the repository."""
    monkeypatch.setattr("claudebench.work.runner.worker.WorkerPlan.agent_names", ["claude"])
    monkeypatch.chdir(backlog.shop)
    for name, value in backlog.variables.items():
        monkeypatch.setenv(name, value)
    words = ["--until-empty", "--check", "", *backlog.address, *backlog.program]

    with pytest.raises(SettingsError, match="claudebench init --workspace"):
        await asyncio.to_thread(work.main, words, standalone_mode=False)
