"""`claudebench review reword`: the user edits a commit message, and neither an agent nor the check runs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from tests.integration.repositories import commit_files, git
from tests.integration.work.merge_queue.landing_shop import write_script

from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

COUNTED_CHECK = "echo >> ~/checks"
WITH_MESSAGE = "report completed --commit-message 'By agent'"
TOKEN = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"


def list_subjects(backlog: Backlog) -> list[str]:
    return git(backlog.shop, "log", "--reverse", "--format=%s", f"main..{LANDED}").splitlines()


async def test_rewording_disturbs_neither_a_running_dependant_nor_the_check(backlog: Backlog) -> None:
    """The dependant lands after one run, and the change keeps its trailer and its note."""
    await backlog.add("touch a; report completed --commit-message 'Add a' --note 'Not measured'")
    await backlog.add("touch b ~/begun; wait_until test -e ~/go; report completed", dependsOn=["t-1"])
    async with backlog.working(check=COUNTED_CHECK):
        await backlog.wait_for_file("begun")
        checks = (backlog.home / "checks").read_text()
        reworded = await backlog.review("reword", "t-1", "-m", "Add the first letter\n\nTask: t-9 (000000000000.1)")
        assert reworded.out.strip() == "t-1 is reworded: Add the first letter"
        assert (backlog.home / "checks").read_text() == checks
        backlog.release()
    assert list_subjects(backlog) == ["Add the first letter", "Change the shop"]
    assert backlog.landed == backlog.runs == ["t-1", "t-2"]
    assert (await backlog.change("t-1"))["details"]["note"] == "Not measured"


async def test_a_correction_keeps_the_users_message_unless_it_has_a_new_one(backlog: Backlog) -> None:
    """A merge also asks again after a rewording, because review has shown another message."""
    await backlog.add(f"echo >> a; if started 3 || ! started 2; then {WITH_MESSAGE}; else report completed; fi")
    await backlog.work()
    await backlog.review("t-1")
    await backlog.review("reword", "t-1", "-m", "By the user")
    assert "review has not shown t-1: By the user" in (await backlog.review("merge")).err
    for subject in ("By the user", "By agent"):
        await backlog.reject("t-1")
        await backlog.work()
        assert list_subjects(backlog) == [subject]


async def test_a_rewording_that_waits_for_a_merge_reports_that_merge(backlog: Backlog) -> None:
    """It also states why it waits."""
    await backlog.add("touch a; report completed")
    await backlog.work(check="if [ -e moved ]; then touch ~/checking; until [ -e ~/go ]; do sleep 0.1; done; fi")
    commit_files(backlog.shop, {"moved": ""})
    merge = asyncio.create_task(backlog.review("merge", "--yes"))
    await backlog.wait_for_file("checking")
    rewording = asyncio.create_task(backlog.review("reword", "t-1", "-m", "Too late"))

    async def is_requested() -> bool:
        return "newMessage" in await backlog.change("t-1")

    await eventually(is_requested)
    backlog.release()

    assert (await merge).code == 0
    assert "waits for its turn" in (await rewording).err
    assert "t-1 was merged meanwhile, as `Change the shop`" in (await rewording).err


async def test_a_follow_up_gets_the_message_too(backlog: Backlog) -> None:
    """Each commit keeps its own revision, and the change between them keeps its message."""
    await backlog.add("if rejected; then echo third; else echo first; fi > list")
    await backlog.add("echo second > list", dependsOn=["t-1"])
    await backlog.work()
    await backlog.reject("t-1")
    await backlog.work()
    trailers = git(backlog.shop, "log", "--format=%(trailers)", LANDED)
    await backlog.review("reword", "t-1", "-m", "Fill the list")
    assert list_subjects(backlog) == ["Fill the list", "Change the shop", "Fill the list (follow-up)"]
    assert git(backlog.shop, "log", "--format=%(trailers)", LANDED) == trailers


async def test_the_hook_and_the_screening_judge_the_message(backlog: Backlog) -> None:
    """A refused text changes nothing, and is in the editor again the next time. The hook's own edit is kept."""
    await backlog.add("touch a; report completed")
    await backlog.work("--setup", "touch ~/set-up")
    (backlog.home / "set-up").unlink()
    hook = "grep -q '^feat: ' $1 || { echo 'name the type'; exit 1; }; echo 'Change-Id: I1' >> $1"
    write_script(backlog.shop / ".git/hooks/commit-msg", hook)
    assert "secret" in (await backlog.review("reword", "t-1", "-m", f"feat: use {TOKEN}")).err

    git(backlog.shop, "config", "core.editor", "sed -i s/Change/extend/")
    assert "name the type" in (await backlog.review("reword", "t-1")).err
    assert list_subjects(backlog) == ["Change the shop"]
    assert (backlog.home / "set-up").exists()

    git(backlog.shop, "config", "core.editor", "sed -i '1s/^/feat: /'")
    assert (await backlog.review("reword", "t-1")).code == 0
    assert list_subjects(backlog) == ["feat: extend the shop"]
    assert git(backlog.shop, "log", "-1", "--format=%(trailers:key=Change-Id)", LANDED) == "Change-Id: I1"
    assert backlog.landed == ["t-1"]
