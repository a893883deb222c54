"""A task relies on a landing only where its commit is, and each decision names the work that builds on a change."""

from __future__ import annotations

import html
import os
import re
import shutil
import sys
from typing import TYPE_CHECKING

from tests.integration.repositories import git
from tests.support.pages import read_page
from tests.support.terminal import open_terminal

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

SPLIT = """echo base > base; report split "Add the base" --parts '{"text": "page"}' --parts '{"text": "api"}'"""


def clone_again(backlog: Backlog) -> None:
    """Replace the repository with a clone that has only its target. The old one's worktrees stay."""
    user = ("-c", "user.name=dev", "-c", "user.email=dev@example.com")
    git(backlog.home, "clone", "--no-local", "--single-branch", *user, "shop", "fresh")
    shutil.rmtree(backlog.shop)
    (backlog.home / "fresh").rename(backlog.shop)


async def read_question(backlog: Backlog, task_id: str) -> str:
    return str((await backlog.get(task_id))["question"]["text"])


async def read_review_page(server: Server, backlog: Backlog, query: str) -> str:
    async with server.client(token=server.operator_token) as browser:
        return html.unescape(await read_page(browser, f"/w/{backlog.address[-1]}/review?{query}"))


async def test_a_retry_restores_merges_after_a_reset(backlog: Backlog) -> None:
    """Review reports the loss once. A dependant asks, and continues when the changes are back without an agent."""
    start = git(backlog.shop, "rev-parse", "main")
    for script in ("echo one >> list", "echo two >> list"):
        await backlog.add(script)
        await backlog.work()
        await backlog.review("merge", "--yes")
    git(backlog.shop, "reset", "--hard", start)
    report = (await backlog.review()).err
    assert "main no longer has t-1 and t-2, which you merged." in report
    assert "claudebench task retry t-1" in report
    assert "no longer has" not in (await backlog.review()).err
    assert "no longer has" in (await backlog.review("t-1")).out

    await backlog.add("cat list > copy", dependsOn=["t-2"])
    await backlog.work()
    assert "t-2 was merged, but is not on main" in await read_question(backlog, "t-3")
    for task_id in ("t-2", "t-1"):
        await backlog.client.call("task.retry", id=task_id)
    await backlog.work("--agents", "3")
    assert backlog.read("copy").split() == ["start", "one", "two"]
    assert backlog.runs == ["t-1", "t-2", "t-3"]
    assert "follow-up" not in git(backlog.shop, "log", LANDED)


async def test_a_dependant_continues_after_an_amend(backlog: Backlog) -> None:
    """It starts from the user's version, and the original stays away."""
    await backlog.add("echo one > original")
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "mv", "original", "renamed")
    git(backlog.shop, "commit", "--amend", "--message=Mine")
    await backlog.add("cat renamed > copy", dependsOn=["t-1"])
    await backlog.work()
    assert backlog.files == ["copy", "list", "renamed"]


async def test_an_amend_is_reported_apart_from_a_reset(backlog: Backlog) -> None:
    """A second amend is no news, but a reset that removes the amended commit is."""
    await backlog.add("")
    await backlog.work()
    await backlog.review("merge", "--yes")
    reports = []
    for text in ("mine", "still mine", ""):
        (backlog.shop / "t-1").write_text(text)
        git(backlog.shop, *(("commit", "--all", "--amend", "--message=Mine") if text else ("reset", "--hard", "HEAD^")))
        reports.append((await backlog.review()).err.partition(".")[0])
    assert reports == [
        "main has other commits in place of t-1, which you merged",
        "",
        "main no longer has t-1, which you merged",
    ]


async def test_a_dependant_continues_after_an_amend_and_a_fresh_clone(backlog: Backlog) -> None:
    """The new clone has never had the merged commit, but its target has changed the same file since."""
    await backlog.add("")
    await backlog.work()
    await backlog.review("merge", "--yes")
    (backlog.shop / "t-1").write_text("mine")
    git(backlog.shop, "commit", "--all", "--amend", "--message=Mine")
    clone_again(backlog)
    await backlog.add("", dependsOn=["t-1"])
    await backlog.work()
    assert backlog.landed == ["t-2"]


async def test_a_retry_of_a_change_that_the_target_has(backlog: Backlog) -> None:
    """Nothing lands and no agent runs. The user can accept that, or tell the agent what to do."""
    await backlog.add("")
    await backlog.work()
    await backlog.review("merge", "--yes")
    await backlog.add("", dependsOn=["t-1"])
    await backlog.work()
    await backlog.client.call("task.retry", id="t-1")
    await backlog.work()
    assert (await backlog.change("t-2"))["state"] == "landed"
    assert await read_question(backlog, "t-1") == "There is nothing to restore: main has this change."
    await backlog.decide("task.answer", "t-1", accept=True)
    assert ((await backlog.change("t-1"))["state"], backlog.runs) == ("merged", ["t-1", "t-2"])


async def test_a_rejection_after_a_reset_restores_the_work_first(backlog: Backlog) -> None:
    """The agent revises its change, and does not write a correction of nothing."""
    await backlog.add("if rejected; then cat library > page; else echo one > library; fi")
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "reset", "--hard", "HEAD^")
    await backlog.reject("t-1")
    await backlog.work()
    assert (backlog.read("page"), backlog.files) == ("one", ["library", "list", "page"])


async def test_a_retry_restores_only_the_revision_that_is_gone(backlog: Backlog) -> None:
    """The first revision was amended, and stays as the user has left it."""
    await backlog.add("if rejected; then echo two > page; else echo one > original; fi")
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "mv", "original", "renamed")
    git(backlog.shop, "commit", "--amend", "--no-edit")
    await backlog.reject("t-1")
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "reset", "--hard", "HEAD^")
    await backlog.client.call("task.retry", id="t-1")
    await backlog.work()
    assert backlog.files == ["list", "page", "renamed"]


async def test_a_landing_that_went_with_its_clone(backlog: Backlog) -> None:
    """Dependants ask. One continues after an answer, and the other after a retry has done the lost work again."""
    await backlog.add("")
    await backlog.work()
    clone_again(backlog)
    for _ in range(2):
        await backlog.add("", dependsOn=["t-1"])
    await backlog.work()
    assert "t-1 has landed in another clone" in await read_question(backlog, "t-2")
    assert backlog.runs == ["t-1"]
    assert "in another clone: t-1" in (await backlog.review("merge")).err

    await backlog.decide("task.answer", "t-2", text="Go on")
    await backlog.work()
    assert backlog.landed == ["t-2"]
    await backlog.client.call("task.retry", id="t-1")
    await backlog.work()
    assert backlog.landed == ["t-2", "t-1", "t-3"]


async def test_a_merge_that_went_with_its_clone(backlog: Backlog) -> None:
    """A dependant does not start on a target that has never received the merge."""
    start = git(backlog.shop, "rev-parse", "main")
    await backlog.add("")
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "reset", "--hard", start)
    clone_again(backlog)
    await backlog.add("", dependsOn=["t-1"])
    await backlog.work()
    assert "t-1 was merged in another clone, but is not found on main" in await read_question(backlog, "t-2")


async def test_a_part_builds_on_its_parent(backlog: Backlog, shared: Server) -> None:
    """It is not merged alone, neither in the terminal nor in the browser, and a rejection of the parent names it."""
    await backlog.add(SPLIT)
    await backlog.work()
    assert "Merge it together with t-1." in (await backlog.review("merge", "t-2", "--yes")).err
    await backlog.decide("change.approve", "t-2", digest=(await backlog.change("t-2"))["digest"])
    assert "To merge, also approve t-1" in await read_review_page(shared, backlog, "summary=1")
    warning = "cannot be merged until it is revised: t-2, t-3."
    assert warning in await read_review_page(shared, backlog, "id=t-1")
    async with shared.client(token=shared.operator_token) as browser:
        assert warning in await read_page(browser, f"/tasks/{backlog.address[-1]}/t-1")

    command = (sys.executable, "-m", "claudebench", "review", "reject", "t-1", "Rename it", *backlog.address)
    variables = {"PATH": os.environ["PATH"], **backlog.variables}
    async with open_terminal(command, variables, backlog.shop, columns=200, rows=40) as terminal:
        await terminal.has_shown("t-3 builds on it, and could not be merged before the revision")
        await terminal.has_shown("Send t-1 back")
        terminal.type("n\r")
        assert await terminal.process.wait() != 0
    assert (await backlog.review("merge", "t-1", "--yes")).code == 0


async def test_a_split_task_is_restored_before_its_parts(backlog: Backlog) -> None:
    """The order of the retries does not matter, and no agent runs."""
    start = git(backlog.shop, "rev-parse", "main")
    await backlog.add(SPLIT)
    await backlog.work()
    await backlog.review("merge", "--yes")
    git(backlog.shop, "reset", "--hard", start)
    for task_id in ("t-2", "t-1", "t-3"):
        await backlog.client.call("task.retry", id=task_id)
        await backlog.work()
    assert (sorted(backlog.runs), sorted(backlog.landed)) == (["t-1", "t-2", "t-3"], ["t-1", "t-2", "t-3"])
    assert {(await backlog.get(task_id))["status"] for task_id in backlog.runs} == {"completed"}


async def test_a_drop_names_the_same_changes_everywhere(backlog: Backlog, shared: Server) -> None:
    """A change that only touches the same lines is named too, with its own dependant. An unrelated one is not."""
    for script in ("echo one >> list", "echo two >> list", ""):
        await backlog.add(script)
    await backlog.add("", dependsOn=["t-2"])
    await backlog.work("--agents", "1")
    question = re.search(r'Drop t-1, [^"<]*', await read_review_page(shared, backlog, "id=t-1"))
    assert question
    assert question[0].endswith("their tasks are reopened: t-2, t-4.")
    warnings = (await backlog.review("drop", "t-1")).err
    assert re.findall(r"^t-\d", warnings, re.MULTILINE) == ["t-2", "t-4"]
