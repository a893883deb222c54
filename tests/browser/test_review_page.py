"""The page Review: reading a diff, commenting on it, and deciding only on what the page has shown."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.test_attacks import FOUND, MARKUP
from tests.integration.work.backlog import Backlog
from tests.support.sample_changes import (
    SEPARATOR_DIFF,
    SERIES,
    SLUG_DIFF,
    WORKER,
    add_landed,
    begin_task,
    land_revision,
    record_outcome,
    report_change,
    report_executor,
    sample_change,
)

from claudebench.client.records.change import LineComment
from claudebench.server.dashboard.pages.review.diff_view import COLOURED_AT_ONCE_MAX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from playwright.async_api import Browser, Page, Route
    from tests.browser.sample_team import SampleTeam

    from claudebench.testing import RawClient

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
REVISED = sample_change(diff=SLUG_DIFF.replace("bool(text) and ", ""))


@dataclass
class ReviewDesk:
    """A signed-in page, and the operator's client of a workspace in which t-1 and t-2 have landed."""

    page: Page
    client: RawClient
    path: str

    async def open(self, id_: str) -> None:
        """Open a change, and wait for its diff."""
        await self.page.goto(f"{self.path}?id={id_}")
        await expect(self.page.get_by_text("Loading the diff")).to_be_hidden()

    async def press(self, name: str) -> None:
        """Click the last button whose name contains this text. A dialog comes last."""
        await self.page.get_by_role("button", name=re.compile(name)).last.click()

    async def comment(self, code: str, text: str) -> None:
        """Click the number of the line with this code, and write a draft."""
        await self.page.locator(".ln", has_text=code).last.click(position={"x": 20, "y": 8})
        await self.page.keyboard.insert_text(text)

    async def record(self, id_: str) -> Any:
        """Return a change's record."""
        return await self.client.call("change.get", id=id_)

    async def revise(self) -> None:
        """Reject t-1 from elsewhere, and land its second revision."""
        await self.client.call("change.reject", id="t-1", reason="An empty text is a slug")
        await land_revision(self.client, 2, REVISED)


@pytest_asyncio.fixture(loop_scope="session")
async def desk(browser: Browser, backlog: SampleTeam) -> AsyncIterator[ReviewDesk]:
    """A user who is about to review."""
    workspace = uuid4().hex
    server = backlog.server
    async with (
        server.client(workspace=workspace, token=server.operator_token) as client,
        open_page(browser, backlog, None) as page,
    ):
        await add_landed(client, "First", sample_change())
        await add_landed(client, "Second", sample_change())
        await page.goto(await backlog.login_url())
        await page.wait_for_selector("main#main")
        yield ReviewDesk(page, client, f"/w/{workspace}/review")


async def test_a_review_reaches_git(desk: ReviewDesk, backlog: SampleTeam, tmp_path: Path) -> None:
    """With a real worker, a comment is answered by a revision, one change is dropped, and the rest is merged."""
    page = desk.page
    workspace = uuid4().hex
    work = Backlog(tmp_path, backlog.server, await backlog.connect(workspace))
    await work.add("seq 20 > a; if rejected; then echo right; else echo wrong; fi >> a")
    await work.add("echo unwanted > b")
    await work.add("mv list renamed; echo x > 'ä b'; echo x > uv.lock; head -c 9 /dev/zero > binary")
    await work.add("wait_until test -e ~/go")  # keeps the worker running
    async with work.working("--agents", "2"):
        for task_id in ("t-1", "t-2", "t-3"):
            await work.wait_for_state(task_id, "landed")
        await page.goto(f"/review?id=t-1&workspace={workspace}")
        await desk.comment("wrong", "Make it right")
        await desk.press("Send 1 comment…")
        await desk.press("Send to the agent")
        await expect(page.locator("#last-decision")).to_have_text("You sent t-1 back to its agent.")
        await page.locator(f"#review-{workspace}-t-1").get_by_text("revised", exact=True).click()
        await expect(page.locator(".ln.added, .ln.deleted")).to_have_text(["wrong", "right"])
        await expect(page.locator(".file .remark")).to_contain_text("Make it right")

        await page.goto(f"/w/{workspace}/review")
        await desk.press("Approve")
        await desk.press("Drop t-2")
        await desk.press("Drop t-2")
        await expect(page.locator("#last-decision")).to_contain_text("You dropped t-2")
        await expect(page.locator(".file-name").last).to_have_text("uv.lock added generated")
        await desk.press("Approve")
        await desk.press("Merge 2 approved into main as listed")
        await expect(page.locator(".lede")).to_have_text("Merged 2 changes into main.")
        await expect(page.locator("#merge-facts")).to_contain_text("They passed the check.")
        work.release()

    assert (work.shop / "a").read_text().endswith("right\n")
    assert not (work.shop / "b").exists()


async def test_drafts_survive_a_reload_and_are_sent_by_keyboard(desk: ReviewDesk) -> None:
    """One rejection has each comment with its file, side, line and code. The page reports that no worker runs."""
    page = desk.page
    await desk.client.call("instance.unregister", instanceId=WORKER)
    await desk.open("t-1")
    await page.keyboard.type("njjcWhy a hyphen?")
    await page.keyboard.press("Escape")
    await page.keyboard.type("njcKeep it")
    await page.reload()
    await expect(page.locator(".file textarea").last).to_have_value("Keep it")
    await expect(page.locator(".entries [aria-current]")).to_contain_text("2 drafts")
    await page.keyboard.type("rAlmost")
    await page.keyboard.press("Control+Enter")

    await expect(page.locator("#change-state")).to_contain_text("no agent can revise it now")
    await expect(page.locator(".draft")).to_have_count(0)
    record = await desk.record("t-1")
    assert (record["reason"], record["rejections"]) == ("Almost", 1)
    assert msgspec.convert(record["reviewComments"], list[LineComment]) == [
        LineComment(path="src/slug.py", line=22, side="new", code='    return "-".join(words)', text="Why a hyphen?"),
        LineComment(path="tests/test_slug.py", line=8, side="old", code="def test_empty_text():", text="Keep it"),
    ]


async def test_a_new_revision_is_announced_and_then_shown_alone(desk: ReviewDesk) -> None:
    """The update leaves the diff, the scroll position and the draft alone. Only the revised file must be read again."""
    page = desk.page
    await page.set_viewport_size({"width": 1200, "height": 450})
    await desk.open("t-1")
    for file in await page.locator(".file").all():
        await file.get_by_role("checkbox").check()
        await file.get_by_role("button").click()
    await desk.comment("One two", "Half a")
    place = await page.locator(".draft").bounding_box()
    requested = []
    page.on("request", lambda request: requested.append(request.url))
    await desk.revise()

    await expect(page.locator("#decide")).to_contain_text("Revision 2 has arrived")
    await expect(page.locator("#approve")).to_have_count(0)
    await expect(page.locator(".ln.added", has_text="bool(text)")).to_have_count(1)
    assert await page.locator(".draft").bounding_box() == place
    assert not [url for url in requested if "/diff" in url]
    await page.keyboard.type(" thought")

    await page.get_by_role("link", name="Show it").click()
    await page.wait_for_selector("[data-interdiff]")
    await page.reload()
    await expect(page.locator(".ln.added")).to_have_text(["return slugify(text) == text"])
    await expect(page.locator("#sent-comments")).to_contain_text("An empty text is a slug")
    await expect(page.locator("#unplaced-drafts textarea")).to_have_value("Half a thought")
    await desk.press("Whole change")
    await expect(page.locator(".file textarea")).to_have_value("Half a thought")
    await expect(page.locator(".file:has(:checked) h3")).to_have_text(["tests/test_slug.py"])


async def test_a_page_with_an_old_revision_approves_nothing(desk: ReviewDesk) -> None:
    """Without updates the button is still there, and the server refuses it."""
    await desk.open("t-1")
    await desk.press("Pause updates")
    await desk.revise()
    await desk.press("Approve")

    await expect(desk.page.locator("#call-error")).to_be_visible()
    assert "approvedBy" not in await desk.record("t-1")


@pytest.mark.parametrize("device", ["mouse", "keyboard"])
async def test_a_double_click_or_a_held_key_approves_one_change(desk: ReviewDesk, device: str) -> None:
    """The second half arrives when the next change's button is ready in the same place."""
    page = desk.page
    await desk.open("t-1")
    await expect(page.locator("#approve")).to_be_enabled()
    requested = []
    page.on("request", lambda request: requested.append(request.url))
    for count in (1, 2):
        if device == "mouse":
            await page.hover("#approve")
            await page.mouse.down(click_count=count)
            await page.mouse.up(click_count=count)
        else:
            await page.keyboard.down("a")
            await page.keyboard.down("Enter")
        await page.wait_for_url("**id=t-2")
        await expect(page.locator("#approve")).to_be_enabled()
    await desk.open("t-1")

    assert len([url for url in requested if url.endswith("/change/approve")]) == 1
    assert ["approvedBy" in await desk.record(id_) for id_ in ("t-1", "t-2")] == [True, False]


async def test_approving_asks_about_drafts_and_a_cut_diff(desk: ReviewDesk) -> None:
    """Nothing is approved before the answer."""
    await add_landed(desk.client, "Large", sample_change(diff=SEPARATOR_DIFF, isDiffCut=True))
    await desk.open("t-3")
    await desk.comment("separator.join", "Hm")
    await desk.press("Approve")

    await expect(desk.page.locator("#confirm")).to_contain_text(re.compile("1 unsent comment.*is cut.*for 1 file"))
    assert "approvedBy" not in await desk.record("t-3")
    await desk.press("Approve anyway")
    await desk.page.wait_for_url("**id=t-1")


async def test_a_drop_and_a_merge_wait_for_an_executor_and_show_the_result(desk: ReviewDesk) -> None:
    """The drop names its dependants. The merge shows the command, the problem, the progress and the result."""
    page = desk.page
    await report_executor(desk.client, lease_ms=0)
    await desk.client.call("task.create", text="Third", dependsOn=["t-1"])
    await desk.open("t-1")
    await desk.press("Drop")
    await expect(page.locator("#confirm")).to_contain_text("t-3")
    await desk.press("Drop")
    await expect(page.locator("#change-state")).to_contain_text("claudebench review --web")
    await page.get_by_role("link", name="Next").click()
    await desk.press("Approve")
    await desk.press("Merge 1 approved into main as listed")
    await expect(page.locator("#summary")).to_contain_text("claudebench review --web")

    await report_executor(desk.client)
    record = await desk.record("t-2")
    revisions = [{"id": record["id"], "revision": 1, "digest": record["digest"]}]
    await desk.client.call(
        "change.finish_merge", series=SERIES, clone="c", revisions=revisions, problem="red\n1 failed"
    )
    await expect(page.locator("#summary .output")).to_have_text("1 failed")
    await page.keyboard.type("m\n")
    await expect(page.locator(".lede")).to_contain_text("Merging 1 change into main")
    await record_outcome(desk.client, "t-2", "merged", mergedInto="a" * 40)
    await expect(page.locator(".lede")).to_have_text("Merged 1 change into main.")


async def test_an_approval_is_undone_or_withdrawn(desk: ReviewDesk) -> None:
    """The next page offers Undo, also after an update. The list counts the approvals."""
    page = desk.page
    counts = page.locator("#group-landed-title")
    await desk.open("t-1")
    await desk.press("Approve")
    await page.wait_for_url("**id=t-2")
    await add_landed(desk.client, "Add `clamp`", sample_change())
    await expect(counts).to_have_text("2 landed · 1 approved")
    await expect(page.locator(".entry-text code")).to_have_text("clamp")
    await desk.press("Undo")
    await page.wait_for_url("**id=t-1")
    await expect(counts).to_have_text("3 landed · 0 approved")

    await desk.press("Approve")
    await page.wait_for_url("**id=t-2")
    await desk.open("t-1")
    await desk.press("Withdraw approval")
    await expect(counts).to_have_text("3 landed · 0 approved")


async def test_a_draft_follows_a_line_that_a_drop_has_moved(desk: ReviewDesk) -> None:
    """It stays below its code, with the new number."""
    await desk.open("t-1")
    await desk.comment("def is_slug", "Rename it")
    moved = re.sub(r" \+(?=\d+,)", " +1", SLUG_DIFF, count=1)
    await record_outcome(desk.client, "t-1", "landed", details=sample_change(diff=moved))
    await desk.open("t-1")

    await expect(desk.page.locator(".file .remark-place")).to_have_text("src/slug.py:125")


async def test_a_task_is_answered_and_retried_on_the_page(desk: ReviewDesk) -> None:
    """Both return to the queue."""
    await desk.client.call("task.ask", **await begin_task(desk.client, "Third"), question="Which zone?")
    await desk.client.call("task.fail", **await begin_task(desk.client, "Fourth"), error="no")
    await desk.open("t-3")
    await desk.page.get_by_label("Your answer").fill("UTC")
    await desk.press("Answer")
    await expect(desk.page.get_by_label("Your answer")).to_be_hidden()
    await desk.open("t-4")
    await desk.press("Retry")
    await expect(desk.page.get_by_role("button", name="Retry")).to_be_hidden()

    assert "question" not in await desk.client.call("task.get", id="t-3")
    assert (await desk.client.call("task.get", id="t-4"))["status"] == "pending"


async def test_a_stopped_change_is_allowed_on_the_page(desk: ReviewDesk) -> None:
    """The confirmation names the finding."""
    held = await begin_task(desk.client, "Add a test key")
    finding = {"fingerprint": "a" * 32, "place": "key.pem", "line": 1, "kind": "a private key"}
    await report_change(desk.client, held, "working", findings=[finding])
    await desk.client.call("task.ask", **held, question="May it land?")
    await desk.open("t-3")
    await desk.press("Allow")
    await expect(desk.page.locator("#confirm")).to_contain_text("line 1 of key.pem has a private key")
    await desk.press("Allow")

    await expect(desk.page.locator("#notes")).to_contain_text("Allowed in review")


async def test_a_long_diff_gets_its_colours_while_the_user_types(desk: ReviewDesk) -> None:
    """The draft keeps the focus. The lock file is collapsed and comes last."""
    page = desk.page
    lock = f"diff --git a/a.lock b/a.lock\n@@ -0,0 +1,{COLOURED_AT_ONCE_MAX} @@\n" + "+x\n" * COLOURED_AT_ONCE_MAX
    files = [{"path": "a.lock", "added": COLOURED_AT_ONCE_MAX, "deleted": 0, "isGenerated": True}]
    await add_landed(desk.client, "Long", sample_change(diff=lock + SEPARATOR_DIFF, files=files))

    async def type_first(route: Route) -> None:
        await desk.comment("separator.join", "Half a")
        await route.continue_()

    await page.route(re.compile("colours=1"), type_first)
    await desk.open("t-3")

    await expect(page.locator(".added .word").last).to_have_text("separator")
    await expect(page.locator(".t-keyword").first).to_have_text("def")
    await expect(page.locator(".draft textarea")).to_be_focused()
    await expect(page.locator(".file-name")).to_contain_text(["src/slug.py", "a.lock"])
    await expect(page.locator(".file-body").last).to_be_hidden()


async def test_a_copy_has_only_the_code(desk: ReviewDesk) -> None:
    """It has no numbers and no signs, and in the split view only one column."""
    page = desk.page
    await page.context.grant_permissions(["clipboard-read"])
    await desk.open("t-1")
    for layout in ("unified", "split"):
        await page.click(f"#layout-{layout}")
        await expect(page.locator(f"#layout-{layout}")).to_have_attribute("aria-pressed", "true")
        await page.locator("[data-new='21'] code").last.click(position={"x": 1, "y": 8})
        await page.locator("[data-new='25'] code").click(position={"x": 330, "y": 8}, modifiers=["Shift"])
        await page.keyboard.press("Control+c")

        copied = await page.evaluate("navigator.clipboard.readText()")
        assert copied.splitlines() == [line[1:] for line in SLUG_DIFF.splitlines()[5:10]]


async def test_the_diff_the_drafts_and_the_dialog_are_accessible(desk: ReviewDesk) -> None:
    """axe-core reports no violation, light and dark: split on a desktop, unified on a phone, and in the dialog."""
    page = desk.page

    async def check() -> None:
        for theme in ("light", "dark"):
            await page.emulate_media(color_scheme=theme, reduced_motion="reduce")
            violations = (await Axe().run(page)).response["violations"]
            assert [(theme, violation["id"], violation["nodes"][0]["html"]) for violation in violations] == []

    await desk.revise()
    await desk.open("t-1")
    await desk.comment("def is_slug", "A draft")
    await desk.press("Whole change")
    await desk.press("Split")
    await page.wait_for_selector(".pair")
    await check()
    await page.set_viewport_size({"width": 320, "height": 700})
    await expect(page.locator(".pair")).to_have_count(0)
    await check()
    await desk.press("Send 1 comment…")
    await check()


async def test_nothing_in_a_change_or_a_comment_is_markup_or_hidden(desk: ReviewDesk) -> None:
    """Each text is shown as text, with its invisible characters, and stays within a phone's window."""
    page = desk.page
    text = f"{MARKUP}\u202e{'x' * 300}"
    change = sample_change(
        diff=f"diff --git a/{text} b/{text}\n{text}\n@@ -1 +1 @@ {text}\n-{text}\n\\ {text}\n+{text}\u200d\u3164\r",
        files=[{"path": path, "added": 1, "deleted": 1} for path in (text, f"missing {text}")],
        check={"state": "failed", "command": text, "output": text},
        warnings=[text],
        summary=text,
        agent=text[:100],
    )
    await add_landed(desk.client, f"`{text}`", change)
    await page.set_viewport_size({"width": 320, "height": 700})
    await desk.open("t-3")
    await expect(page.locator(".ln.added")).to_have_text(f"{MARKUP}\\u202e{'x' * 300}\\u200d\\u3164\\r")
    await desk.comment("xxx", text)
    await page.reload()
    await expect(page.locator(".file textarea")).to_have_value(text)
    assert await page.evaluate(FOUND) == 0
    assert await page.evaluate("document.documentElement.scrollWidth") <= 320
    await desk.press("Send 1 comment…")
    await desk.press("Send to the agent")
    await page.wait_for_url("**id=t-1")
    await desk.open("t-3")

    await expect(page.locator(".file .remark:not(.draft)")).to_contain_text(MARKUP)
    assert (await desk.record("t-3"))["reviewComments"][0]["path"] == text
    assert "\u202e" not in await page.inner_text("main")
    assert await page.evaluate(FOUND) == 0
    assert await page.evaluate("document.documentElement.scrollWidth") <= 320
    assert await page.locator(".chunk").evaluate("(chunk) => chunk.scrollWidth <= chunk.clientWidth")
