"""`claudebench work` with checks that are flaky, slow, interrupted, or that fail on the target."""

from __future__ import annotations

from typing import TYPE_CHECKING

import psutil
import pytest
from tests.integration.repositories import commit_files
from tests.integration.work.backlog import HELD_CHECK

from claudebench.base.machine.file_locks import try_to_lock
from claudebench.testing import eventually
from claudebench.work.merge_queue.refs import name_state_dir

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


def _keeps_agents_out(backlog: Backlog) -> bool:
    """Return whether a check waits until no agent runs. An agent that starts holds the same lock, but exclusively."""
    gate_file = name_state_dir(backlog.shop / ".git") / "agent-gate.lock"
    if not (backlog.home / "database").exists():
        return False
    with gate_file.open() as gate:
        return try_to_lock(gate, shared=True) and not try_to_lock(gate)


@pytest.mark.parametrize(("condition", "event"), [("true", "ready"), ("[ -e new ]", "landed")])
async def test_one_flaky_failure_is_only_reported(backlog: Backlog, condition: str, event: str) -> None:
    """At the start or on a change, it neither ends the run nor costs a run of an agent."""
    await backlog.add("touch new")

    assert await backlog.work(check=f"if {condition} && mkdir ~/flaked; then exit 1; fi") == 0

    assert (backlog.landed, backlog.runs) == (["t-1"], ["t-1"])
    assert "at the second try" in backlog.texts(event)[0]


async def test_checks_that_share_a_database_blame_nobody(backlog: Backlog) -> None:
    """The failure is repeated after the agent that uses the database, and later agents are told, until `auto`."""
    check = "test ! -d ~/database"
    await backlog.add("wait_until test -d ~/database; touch first")
    await backlog.add("mkdir ~/database; wait_until test -e ~/go; rmdir ~/database; touch second")

    async with backlog.working("--agents", "2", check=check):
        await eventually(lambda: _keeps_agents_out(backlog))
        backlog.release()

    assert sorted(backlog.landed) == sorted(backlog.runs) == ["t-1", "t-2"]
    assert any("break each other" in text for text in backlog.texts("parallel checks"))

    await backlog.add('echo "exclusive=$CLAUDEBENCH_EXCLUSIVE_CHECK" > told')
    await backlog.work(check=check)
    assert backlog.read("told") == "exclusive=1"
    assert "Do not run it" in backlog.prompt("t-3")
    assert "--parallel-checks auto" in backlog.texts("parallel checks")[0]

    await backlog.add("touch fourth")
    await backlog.work("--parallel-checks", "auto", check=check)
    assert "Run it yourself" in backlog.prompt("t-4")


async def test_the_number_of_checks_is_remembered(backlog: Backlog) -> None:
    """The next start names it, and each further check worktree gets the setup."""
    await backlog.work("--parallel-checks", "2", "--setup", "touch .ready", check="test -e .ready")
    await backlog.add("again && rm bad; again || touch bad; touch new")
    check = """
        test -e .ready || exit 1
        if [ -e ~/failed ]; then echo >> ~/began; until [ $(wc -l < ~/began) -ge 2 ]; do sleep 0.05; done; fi
        if [ -e bad ]; then touch ~/failed; exit 1; fi
    """

    assert await backlog.work(check=check) == 0

    assert backlog.texts("parallel checks") == ["at most 2 checks at once, as set with --parallel-checks"]
    assert backlog.runs == ["t-1", "t-1"]
    assert (backlog.home / "shop.worktrees/check-2/.ready").exists()


async def test_a_slow_check_is_not_repeated_at_the_next_start(backlog: Backlog) -> None:
    """It is repeated once its pass is old, and a quick check is always repeated."""
    check = "echo >> ~/checks"
    counts = []
    for quick_s, recent_s in ((0, 3_600), (0, 3_600), (0, 0), (600, 3_600)):
        backlog.constants["claudebench.work.merge_queue.checking.checker.QUICK_CHECK_S"] = quick_s
        backlog.constants["claudebench.work.merge_queue.checking.checker.RECENT_PASS_S"] = recent_s
        await backlog.work(check=check)
        counts.append((backlog.home / "checks").read_text().count("\n"))

    assert counts == [1, 1, 2, 3]


async def test_with_a_slow_check_the_agent_runs_only_affected_tests(backlog: Backlog) -> None:
    """The check at the worker's start is measured, so this holds for the first prompt."""
    backlog.constants["claudebench.work.runner.prompts.SLOW_CHECK_S"] = 0.1
    await backlog.add("touch new")

    await backlog.work(check="sleep 0.2")

    assert "run only the tests that your change affects" in backlog.prompt("t-1")


async def test_a_red_target_is_repaired_by_the_named_task(backlog: Backlog) -> None:
    """The pause names `--repair`, and with it other tasks start only from the repaired work."""
    commit_files(backlog.shop, {"bad": ""})
    await backlog.add("ls > seen")
    await backlog.add("rm bad")
    assert await backlog.work() == 1
    assert "claudebench work --repair" in backlog.texts("paused")[0]

    assert await backlog.work("--agents", "2", "--repair", "t-2") == 0

    assert backlog.landed == backlog.runs == ["t-2", "t-1"]
    assert "bad" not in backlog.read("seen")
    assert (await backlog.get("t-2"))["result"]["check"] == "passed"


async def test_a_red_target_is_repaired_by_a_new_task(backlog: Backlog) -> None:
    """Its agent reads the check output, landed work stays, and the unmerged fix is enough for later runs."""
    await backlog.add("touch earlier")
    await backlog.work()
    commit_files(backlog.shop, {"bad": ""})
    backlog.program = (*backlog.program[:-1], "rm -f bad; touch $task")
    await backlog.add("")

    assert await backlog.work("--agents", "2", "--repair") == 0
    assert await backlog.work("--repair") == 0

    assert backlog.landed == backlog.runs == ["t-1", "t-3", "t-2"]
    assert backlog.received("t-3")["description"].rstrip().endswith("bad is there")


async def test_a_failed_repair_of_the_target_pauses(backlog: Backlog) -> None:
    """No other task starts on the target, which is still red."""
    commit_files(backlog.shop, {"bad": ""})
    await backlog.add("touch new")
    await backlog.add("echo try >> list")

    assert await backlog.work("--agents", "2", "--repair", "t-2") == 1

    assert (backlog.landed, backlog.runs) == ([], ["t-2"] * 3)
    assert "without any new change" in backlog.texts("paused")[0]
    assert len(backlog.texts("started")) == 1


async def test_a_stopping_worker_lands_the_change_in_its_check(backlog: Backlog) -> None:
    """After SIGTERM the check may finish, but no further task starts."""
    await backlog.add("touch slow")
    await backlog.add("touch new")

    async with backlog.working(check=HELD_CHECK) as worker:
        await backlog.wait_for_file("checking")
        worker.terminate()
        backlog.release()

    assert backlog.landed == backlog.runs == ["t-1"]


async def test_a_check_that_outlasts_the_stop_is_ended(backlog: Backlog) -> None:
    """That is no failure of the change, which the next worker lands without an agent, as the same revision."""
    backlog.constants["claudebench.work.runner.worker.STOP_WITHIN_S"] = 0
    await backlog.add("touch slow")

    async with backlog.working(check=HELD_CHECK) as worker:
        check_pid = int(await eventually((backlog.home / "checking").read_text))
        worker.terminate()

    assert not psutil.pid_exists(check_pid)
    assert (backlog.landed, (await backlog.get("t-1"))["attempts"]) == ([], 0)
    assert await backlog.work() == 0
    assert backlog.landed == backlog.runs == ["t-1"]
    assert (await backlog.change("t-1"))["revision"] == 1


async def test_a_repair_task_that_needs_another_worker_is_refused(backlog: Backlog) -> None:
    """The worker exits, instead of waiting for ever for a task that it cannot claim."""
    commit_files(backlog.shop, {"bad": ""})
    await backlog.add("rm bad", requires=["gpu"])
    await backlog.add("touch new")

    assert await backlog.work("--repair", "t-1") == 5


async def test_the_repair_of_the_target_uses_its_attempts(backlog: Backlog) -> None:
    """An agent that crashes once does not end the repair."""
    commit_files(backlog.shop, {"bad": ""})
    await backlog.add("if [ -e tried ]; then rm bad tried; else touch tried; exit 1; fi")

    assert await backlog.work("--repair", "t-1") == 0

    assert (backlog.landed, backlog.runs) == (["t-1"], ["t-1", "t-1"])


async def test_no_broken_link_is_left_in_the_checkout(backlog: Backlog) -> None:
    """Tools that follow every path, such as gulp, still work."""
    await backlog.add("touch new")

    await backlog.work()

    assert [path for path in backlog.shop.rglob("*") if not path.exists()] == []
