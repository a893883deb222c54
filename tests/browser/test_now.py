"""The pages Now and Patterns: a user answers, revokes an answer, and switches a strategy."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import pytest_asyncio
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import expect
from tests.unit.server.dashboard.test_pattern_figures import RUN

from claudebench.server.dashboard.pattern_figures import FILE_NAME, PATTERNS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from typing import Any

    from playwright.async_api import Page
    from tests.browser.sample_team import SampleTeam

    from claudebench.testing import RawClient

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


@pytest_asyncio.fixture(loop_scope="session")
async def program(team: SampleTeam) -> AsyncIterator[RawClient]:
    """A program in a workspace of its own."""
    async with team.server.client(workspace=f"lab-{uuid4().hex[:8]}") as connected:
        yield connected


async def ask(program: RawClient, page: Page) -> str:
    """Let the program ask whether a command may run, and open the page of its workspace."""
    call = {"tool": "Bash", "params": {"command": "make release"}, "reason": "this publishes a package"}
    question: str = (await program.call("approval.request", cwd="/srv/shop", **call))["id"]
    await page.goto(root(program))
    return question


def root(program: RawClient) -> str:
    return program.path.removesuffix("rpc")


async def test_two_keys_allow_a_call(program: RawClient, page: Page) -> None:
    """`a` moves the focus to the button, and Enter presses it. The row stays and shows the answer."""
    question = await ask(program, page)
    row = page.locator("#attention li", has_text="make release")
    await row.focus()
    await page.keyboard.press("a")
    assert (await program.call("approval.wait", id=question, timeoutMs=0))["state"] == "open"
    await page.keyboard.press("Enter")

    await expect(row).to_contain_text("Allowed once")
    assert (await program.call("approval.wait", id=question, timeoutMs=0))["state"] == "allowed"


async def test_a_person_answers_the_question_of_a_task(program: RawClient, page: Page) -> None:
    """The answer becomes a comment, and a task without a change can be accepted."""
    await program.call("system.register", instanceId="work-1", roles=[])
    for text, question, kind in (
        ("Replace umlauts", 'Should "ä" become "ae" by default, or as an option?', "question"),
        ("Accept empty slugs", "They are accepted already.\nThe test test_empty shows it.", "no change"),
    ):
        id_ = (await program.call("task.create", text=text))["id"]
        await program.call("task.claim", instanceId="work-1")
        await program.call("task.ask", id=id_, instanceId="work-1", question=question, kind=kind)
    await page.goto(root(program))
    assert (await Axe().run(page)).response["violations"] == []

    await page.get_by_label("Answer to t-1").fill("As an option")
    await page.get_by_role("button", name="Answer t-1", disabled=False).press("Enter")  # `press` does not wait for it
    await expect(page.get_by_label("Answer to t-1")).to_be_hidden()
    await page.get_by_role("button", name="Accept t-2", disabled=False).press("Enter")

    assert (await program.call("task.wait", id="t-2"))["status"] == "completed"
    assert (await program.call("task.get", id="t-1"))["comments"][-1]["text"] == "As an option"


async def test_an_answer_for_always_can_be_taken_back(program: RawClient, page: Page) -> None:
    """It stands below the questions for an hour, with a button that revokes it."""
    await ask(program, page)
    await page.get_by_label("More answers to q-").click()
    await page.get_by_role("button", name="Always allow").click()
    settled = page.locator("#settled li", has_text="make release")
    await settled.get_by_role("button", name="Revoke").press("Enter")  # a click on a new button is ignored

    await expect(settled).not_to_contain_text("and later calls")
    assert (await program.call("approval.list_remembered"))["answers"] == []


async def test_a_new_workspace_shows_the_next_step(program: RawClient, page: Page) -> None:
    """The steps that are done have a tick, and the page follows without a reload."""
    await page.goto(root(program))
    step = page.get_by_role("listitem").filter(has_text="Add a task")
    await expect(step.get_by_role("img")).to_have_accessible_name("To do")
    await program.call("task.create", text="Fix the login")

    await expect(step.get_by_role("img")).to_have_accessible_name("Done")
    assert (await Axe().run(page)).response["violations"] == []


async def test_a_person_switches_the_scheduler(program: RawClient, page: Page) -> None:
    """The page asks first, and then shows which strategy is in force."""
    await page.goto(f"{root(program)}patterns/scheduler")
    await page.get_by_role("button", name="Switch to C").click()
    await page.get_by_role("dialog").get_by_role("button", name="Switch to C").click()

    await expect(page.get_by_role("columnheader", name="Hybrid")).to_contain_text("In force")
    await expect(page.locator("#shipped")).to_contain_text("Machine:")
    (status,) = (await program.call("pattern.get", component="scheduler"))["components"]
    assert status["strategy"] == "hybrid"


async def test_a_person_pauses_a_schedule(program: RawClient, page: Page) -> None:
    """Its row then offers to resume it."""
    await program.call("schedule.create", name="nightly", every="24h", task={"text": "Update the dependencies"})
    await page.goto(f"{root(program)}schedules")
    await page.get_by_role("button", name="Pause nightly").press("Enter")

    await expect(page.get_by_role("button", name="Resume nightly")).to_be_enabled()
    assert (await program.call("schedule.get", name="nightly"))["state"] == "paused"


async def test_a_person_tries_a_command_on_a_phone(page: Page) -> None:
    """The page Rules is in the menu More, and shows the decision while the user types."""
    await page.set_viewport_size({"width": 390, "height": 700})
    await page.locator("#more-pages summary").click()
    await page.get_by_role("link", name="Rules").click()
    await expect(page).to_have_url(re.compile("/rules$"))
    await expect(page.locator(".conn")).to_have_attribute("data-state", "live")  # its scripts run
    await page.get_by_role("searchbox", name="Command to try").fill("git push --force origin main")

    await expect(page.locator("#decision")).to_contain_text("Denied by the rule force-push-main")


async def test_measured_strategies_share_their_scales(team: SampleTeam, program: RawClient, page: Page) -> None:
    """Each chart ends at the highest value of all three, and the lowest latency is marked."""
    figures: dict[str, Any] = {
        name: {"latencyMs": [5, 20, 40 * factor], "perSecond": [1000, 1000 * factor]}
        for factor, name in enumerate(PATTERNS, 1)
    }
    file = team.server.data_dir / FILE_NAME
    file.write_text(json.dumps(RUN | {"components": {"events": figures}}))
    try:
        await page.goto(f"{root(program)}patterns")
        ends = [await each.text_content() for each in await page.locator(".series .axis:not(.end)[x='0']").all()]
        marked = await page.get_by_role("row", name="p50, p95, p99").locator(".best").all_text_contents()
        violations = (await Axe().run(page)).response["violations"]
    finally:
        file.unlink()

    assert ends == ["3,000"] * 3
    assert marked == ["5, 20, 40 ms"]
    assert violations == []
