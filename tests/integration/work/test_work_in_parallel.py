"""`claudebench work` keeps its agents busy, and pays for few repairs when their changes clash."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files
from tests.integration.work.backlog import CHECK, HELD_CHECK

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_conflicts_in_one_file_cost_one_repair_each(backlog: Backlog) -> None:
    """They are repaired in turns, so that no repair conflicts with another."""
    for _ in range(4):
        await backlog.add("wait_until started 4; echo $task >> list; keep_both_sides list")

    assert await backlog.work("--agents", "4") == 0

    assert backlog.read("list").split() == ["start", "t-1", "t-2", "t-3", "t-4"]
    assert len(backlog.runs) == 4 + 3


async def test_a_repair_holds_back_only_the_same_lines(backlog: Backlog) -> None:
    """Another part of the file lands during a repair, and each task that waits shows why."""
    commit_files(backlog.shop, {"list": "".join(f"{letter}\n" for letter in "abcdefghi")})
    edit = "sed '{}' list > new; mv new list".format
    repair = "touch ~/repairing; wait_until [ -e ~/go ]; keep_both_sides list"
    await backlog.add(f"wait_until started 5; {edit('s/a/a1/')}")
    await backlog.add(f"if again; then {repair}; else wait_until landed t-1; {edit('s/[ae]/&2/')}; fi")
    for script in ("s/e/e3/", "s/a/a4/", "s/i/i5/"):
        await backlog.add(f"if again; then {repair}; else wait_until [ -e ~/repairing ]; {edit(script)}; fi")

    async def is_held() -> bool:
        return bool((await backlog.change("t-3")).get("reason") == "waits for another repair")

    async with backlog.working("--agents", "5", check=""):
        await backlog.wait_for_state("t-5", "landed")
        await eventually(is_held)
        await backlog.wait_for_state("t-4", "conflict")
        assert "conflict in list" in (await backlog.change("t-2"))["reason"]
        backlog.release()

    assert backlog.landed[:3] == ["t-1", "t-5", "t-2"]
    events = [(entry.get("id"), entry["event"]) for entry in backlog.events]
    assert events.index(("t-4", "conflict")) < events.index(("t-2", "landed"))
    assert ("t-4", "repairing") in events


async def test_changelog_entries_cost_no_repair(backlog: Backlog) -> None:
    """Entries that are added at the same place all land, each with one run of an agent."""
    commit_files(backlog.shop, {"CHANGELOG.md": "## Unreleased\n\n- Open the shop\n"})
    for _ in range(3):
        await backlog.add('wait_until started 3; echo "- Add $task" >> CHANGELOG.md')

    assert await backlog.work("--agents", "3") == 0

    entries = backlog.read("CHANGELOG.md").splitlines()[2:]
    assert sorted(entries) == ["- Add t-1", "- Add t-2", "- Add t-3", "- Open the shop"]
    assert len(backlog.runs) == 3


async def test_being_overtaken_uses_no_round(backlog: Backlog) -> None:
    """Migrations that took the same number all land, with different numbers and at most one repair each."""
    backlog.constants["claudebench.work.runner.rounds.ROUNDS_MAX"] = 1
    commit_files(backlog.shop, {"db/1_first": ""})
    for _ in range(4):
        await backlog.add("wait_until started 4; rm -f db/*_$task; echo $task > db/$(($(ls db | wc -l) + 1))_$task")

    assert await backlog.work("--agents", "4", check="! ls db | cut -d_ -f1 | uniq -d | grep .") == 0

    assert [path.split("_")[0] for path in backlog.files] == ["db/1", "db/2", "db/3", "db/4", "db/5", "list"]
    assert len(backlog.runs) == 4 + 3
    assert "passes with it alone" in backlog.prompt(backlog.landed[-1])


async def test_a_waiting_task_frees_its_slot_and_must_wait_to_get_one_back(backlog: Backlog) -> None:
    """Two more agents start during a check, and the repair of the checked change does not become a third."""
    await backlog.add("if again; then rm bad; else touch slow bad; fi")
    await backlog.add("wait_until [ -e ~/checking ]; touch second")
    for _ in range(2):
        await backlog.add("wait_until [ -e ~/finish ]; touch $task")

    async with backlog.working("--agents", "2", check=f"{HELD_CHECK}; {CHECK}"):
        await eventually(lambda: len(backlog.runs) == 4)
        backlog.release()
        await backlog.wait_for_state("t-2", "landed")

        assert (await backlog.change("t-1"))["state"] == "check_failed"
        assert len(backlog.runs) == 4
        (backlog.home / "finish").touch()

    assert sorted(backlog.landed) == ["t-1", "t-2", "t-3", "t-4"]


async def test_a_single_agent_keeps_its_slot(backlog: Backlog) -> None:
    """Each task then starts from the one before, and cannot conflict with it."""
    await backlog.add("echo one >> list; touch slow")
    await backlog.add("echo two >> list")

    async with backlog.working(check=HELD_CHECK):
        await backlog.wait_for_file("checking")
        assert (await backlog.get("t-2"))["status"] == "pending"
        backlog.release()

    assert (backlog.read("list"), backlog.runs) == ("start\none\ntwo", ["t-1", "t-2"])


async def test_the_sixth_repair_needs_the_users_answer(backlog: Backlog) -> None:
    """A change that conflicts with a new commit of the user after each run stops costing money."""
    users_commit = "cd ~/shop; wc -l < ~/runs > list; git commit -qam Edit"
    await backlog.add(f"echo mine > list; if ! started 7; then {users_commit}; fi")

    assert await backlog.work(check="") == 1

    assert "repaired 5 times" in (await backlog.get("t-1"))["question"]["text"]
    assert len(backlog.runs) == 1 + 5

    await backlog.decide("task.answer", "t-1", text="Continue")
    assert await backlog.work(check="") == 0
    assert backlog.read("list") == "mine"


async def test_a_hanging_repair_loses_its_turn(backlog: Backlog) -> None:
    """The next repair of the same file lands meanwhile, and the slow one can still land afterwards."""
    backlog.constants["claudebench.work.runner.repair_turns.TURN_MAX_S"] = 0.2
    hang_once = "if again && mkdir ~/hanging; then wait_until [ -e ~/go ]; fi"
    for _ in range(3):
        await backlog.add(f"wait_until started 3; {hang_once}; echo $task >> list; keep_both_sides list")

    async with backlog.working("--agents", "3", check=""):
        await eventually(lambda: len(backlog.landed) == 2)
        backlog.release()

    assert backlog.read("list").split() == ["start", "t-1", "t-2", "t-3"]


async def test_a_repair_is_told_about_newer_dependencies(backlog: Backlog) -> None:
    """Without a setup, only the agent can install what the newer work needs."""
    await backlog.add("wait_until started 2; echo left-pad > requirements.txt")
    await backlog.add("wait_until landed t-1; if again; then mv bad good; else touch bad; fi")

    assert await backlog.work("--agents", "2") == 0

    assert "may be older than requirements.txt" in backlog.prompt("t-2")
    assert "may be older" not in backlog.prompt("t-1")
