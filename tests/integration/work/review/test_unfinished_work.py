"""Work whose agent has done only a part, or has not reported, and the agent's note for the reviewer."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import git
from tests.integration.work.test_work_by_hand import run_task
from tests.support.pages import read_page

from claudebench.errors import Conflict
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

PARTIAL = "echo half > part; report partial 'The tests remain' --commit-message 'Add a part' --note 'Not measured'"
SUBMIT = "claudebench task takeover t-1 --submit"


async def test_partial_work_is_shown_and_submitted_as_it_is(backlog: Backlog, shared: Server) -> None:
    """Each screen names the state and the command. That command lands it with the agent's message, and no agent."""
    await backlog.add(PARTIAL)
    await backlog.work()
    assert backlog.texts("partial") == ["The tests remain"]
    assert backlog.landed == []

    workspace = backlog.address[-1]
    screens = [(await backlog.review(*words)).out for words in ((), ("t-1",))]
    assert "+half" in screens[1]
    screens += [(await run_task(backlog, verb, "t-1")).out for verb in ("get", "why")]
    async with shared.client() as browser:
        paths = (f"/w/{workspace}/", f"/tasks/{workspace}/t-1", f"/w/{workspace}/review?id=t-1")
        screens += [await read_page(browser, path) for path in paths]
    for screen in screens:
        assert "The tests remain" in screen
        assert SUBMIT in screen
    assert "pending, partial" in (await run_task(backlog, "list")).out
    with pytest.raises(Conflict, match=SUBMIT):
        await backlog.decide("task.answer", "t-1", accept=True)

    assert (await run_task(backlog, "takeover", "t-1", "--submit")).code == 0
    assert git(backlog.shop, "log", "-1", "--format=%s", LANDED) == "Add a part"
    assert backlog.runs == ["t-1"]
    shown = (await backlog.review("t-1")).out
    for text in ("submitted by the user", "The tests remain", "Not measured"):
        assert text in shown


async def test_a_partial_correction_is_shown_instead_of_the_rejected_revision(backlog: Backlog) -> None:
    """The user reads the work that they would submit."""
    await backlog.add(f"if rejected; then {PARTIAL}; else echo first > part; report completed; fi")
    await backlog.work()
    await backlog.reject("t-1")
    await backlog.work()
    assert "+half" in (await backlog.review("t-1")).out


@pytest.mark.parametrize("kind", ["partial", "no report"])
async def test_an_unfinished_task_without_work_can_be_accepted(backlog: Backlog, kind: str) -> None:
    """There is nothing to submit, so review offers to accept it."""
    await backlog.add("")
    await backlog.client.call("system.register", instanceId="plain", roles=[])
    await backlog.client.call("task.claim", instanceId="plain")
    await backlog.client.call("task.ask", id="t-1", epoch=1, question="One file remains", kind=kind)
    for screen in (await backlog.review(), await run_task(backlog, "why", "t-1")):
        assert "claudebench task answer t-1 --accept" in screen.out
    await backlog.decide("task.answer", "t-1", accept=True)
    assert (await backlog.get("t-1"))["status"] == "completed"


async def test_the_note_is_shown_apart_from_the_message(backlog: Backlog) -> None:
    """It is in the list, the details, the JSON and the merge, and in no commit. The heading is the commit's subject."""
    await backlog.add("touch a; report completed --commit-message 'Add a' --note \"$(printf 'Not \\033[2Jmeasured')\"")
    await backlog.work()
    listed = (await backlog.review()).out
    assert "Add a" in listed
    assert "Change the shop" not in listed
    detailed = (await backlog.review("t-1")).out
    assert "task: Change the shop" in detailed
    [item] = json.loads((await backlog.review("--json")).out)["tasks"]
    assert "measured" in item["change"]["note"]
    for screen in (listed, detailed, (await backlog.review("merge")).err):
        assert "measured" in screen
        assert "\x1b" not in screen
    assert "measured" not in git(backlog.shop, "log", "main")


async def test_an_evicted_change_keeps_its_note_and_its_submitter(backlog: Backlog) -> None:
    """A change that lands again without an agent is shown as it was."""
    await backlog.add(PARTIAL)
    await backlog.work()
    await run_task(backlog, "takeover", "t-1", "--submit")
    before = await backlog.change("t-1")
    series = await backlog.client.call("change.begin_rebuild", series=before["series"])
    eviction = {"id": before["id"], "taskId": "t-1", "state": "evicted", "revision": 1}
    await backlog.client.call("change.record", series=before["series"], term=series["term"], outcomes=[eviction])
    await backlog.work()

    after = await backlog.change("t-1")
    assert (after["state"], after["landedRevision"], backlog.runs) == ("landed", 2, ["t-1"])
    assert (after["details"]["note"], after["details"]["isFromUser"]) == (before["details"]["note"], True)
