"""`claudebench review`, with a real server, repository and worker. A task's text is the script of its agent."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import sys
from dataclasses import dataclass
from textwrap import indent
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.command_line import CommandResult, run_command
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.processes import with_open
from tests.support.sample_changes import PASSED, add_backlog, add_landed, begin_task, pause_worker, sample_change

from claudebench.cli.output.errors import CONFLICT
from claudebench.testing import eventually
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.refs import queue_up
from claudebench.work.model import DIFF_BYTES_MAX, LANDED, RoundState

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
CHECK = "if [ -e needs-a ] && [ ! -e a ]; then echo a is missing; exit 1; fi; echo all is well | tr a-z A-Z"
NOTHING = "Nothing waits for review.\n"


@dataclass
class Morning:
    """A repository in which work lands, and the environment of its owner's commands."""

    top: Path
    client: RawClient
    variables: dict[str, str]

    @property
    def state_dir(self) -> Path:
        """The merge queue's folder."""
        return self.top / ".git" / "claudebench-landing"

    async def work(self, *scripts: str, options: tuple[str, ...] = ()) -> None:
        """Create a task for each script, and run a worker until no task is ready."""
        for script in scripts:
            await self.client.call("task.create", text=script)
        agent = ("sh", str(self.top.with_name("agent.sh")), "{text}")
        arguments = ("work", "--no-sandbox", "--check", CHECK, "--until-empty", *options, "--", *agent)
        result = await run_command(self.top, *arguments, environment=self.variables)
        assert "Traceback" not in result.err, result.err

    async def review(self, *words: str, code: int = 0, **variables: str) -> CommandResult:
        """Run `claudebench review`, which must end with this exit code."""
        result = await run_command(self.top, "review", *words, environment=self.variables | variables)
        assert result.code == code, result.out + result.err
        return result

    async def statuses(self) -> dict[str, str]:
        """Return the status of each item that review lists."""
        return {item["id"]: item["status"] for item in json.loads((await self.review("--json")).out)["tasks"]}

    async def status(self, id_: str) -> Any:
        """Return a task's status."""
        return (await self.client.call("task.get", id=id_))["status"]

    def files(self, branch: str) -> list[str]:
        """Return the files that tasks have added to a branch."""
        return [name for name in git(self.top, "ls-tree", "--name-only", branch).split() if name != "tests"]


@pytest_asyncio.fixture(loop_scope="session")
async def morning(shared: Server, tmp_path: Path) -> AsyncIterator[Morning]:
    """A repository and a new workspace."""
    top = scratch_repository(tmp_path / "shop", {"tests/test_a.py": "def test_a(): ...\n"})
    write_files(tmp_path, {"agent.sh": """eval "$(printf '%s\\n' "$1" | head -n 1)"\n"""})
    workspace = uuid4().hex
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}
    variables["XDG_CONFIG_HOME"] = str(tmp_path / "config")
    async with shared.client(workspace=workspace) as client:
        yield Morning(top, client, variables)


async def test_review_shows_the_commit_message_verbatim(morning: Morning) -> None:
    """That includes a subject which was taken from the task's text. The task's summary does not repeat it."""
    await morning.work("touch a; echo 'Added a file.'")
    message = git(morning.top, "log", "-1", "--format=%B", LANDED)
    assert message.startswith("touch a; echo 'Added a file.'\n\nTask: t-1 (")

    for argument in ("t-1", "--diff"):
        assert indent(message, "    ", lambda _: True) in (await morning.review(argument)).out
    assert (await morning.client.call("change.get", id="t-1"))["details"]["message"] == message
    assert (await morning.client.call("task.get", id="t-1"))["result"]["summary"] == "Added a file."


async def test_the_owner_reads_all_and_merges_it(morning: Morning) -> None:
    """Three commands show the warnings, the whole diffs without control characters, and bring the work to main."""
    await morning.work(rf"yes | head -n {DIFF_BYTES_MAX} > a; printf 'the end\033[2J\n' >> a", "rm tests/test_a.py")

    summary = (await morning.review()).out
    assert summary.startswith("2 landed on claudebench/landed, check passes\nt-1    landed")
    warning = "! Tests are removed, so the check covers less: tests/test_a.py (1)"
    assert f"1 file +0 -1\n       {warning}" in summary
    suggestions = summary.strip().split("\n  claudebench review ")[1:]
    assert suggestions == ["--web", "-i", "--diff", "try ID", "merge", 'reject ID "REASON"', "drop ID"]
    everything = (await morning.review("--diff")).out
    assert "ALL IS WELL" not in everything
    assert "ALL IS WELL" in (await morning.review("t-2")).out
    parts = ["The check passed", "+the end\\x1b[2J", warning, "-def test_a()"]
    assert sorted(parts, key=everything.index) == parts
    assert "\x1b" not in everything

    merge = await morning.review("merge", "--yes")
    assert f"t-2 {warning}" in merge.err
    assert merge.out.startswith("merged t-1 and t-2 into main as 2 commits · the check passes")
    assert not (morning.top / "tests").exists()
    assert (await morning.review()).out == NOTHING
    assert "t-2    merged" in (await morning.review("2")).out


async def test_any_change_can_be_rejected(morning: Morning) -> None:
    """Later entries in the changelog prevent neither the rejection nor a merge of the rest."""
    commit_files(morning.top, {"CHANGELOG.md": "## Unreleased\n\n"})
    await morning.work(*(f"echo x >> {name}; echo '* add {name}' >> CHANGELOG.md" for name in "abc"))
    await morning.review("--diff")
    change = await morning.client.call("change.get", id="t-1")
    conversations = LocalNotes(morning.state_dir / "conversations", RoundState)
    conversations.put(change["id"], RoundState(agent="claude", conversation="c-1"))

    async with queue_up(morning.state_dir / "queue"):  # as during a check
        printed = (await morning.review("reject", "t-1", "Call it vat")).out

    assert "claude, in the same conversation\nNo worker is alive. To continue, type: claudebench work" in printed
    assert await morning.statuses() == {"t-1": "sent_back", "t-2": "landed", "t-3": "landed"}
    assert "t-1 was rejected" in (await morning.review("merge", "t-1", "--yes", code=CONFLICT)).err
    assert "t-1 would be left out" in (await morning.review("merge", code=CONFLICT)).err
    await morning.review("merge", "t-2", "t-3")
    assert morning.files("main") == ["CHANGELOG.md", "b", "c"]


async def test_a_merge_asks_about_a_revision_that_was_not_shown(morning: Morning) -> None:
    """An earlier revision's diff, the summary, and a diff that an agent has read do not count."""
    await morning.work("echo x >> a")
    await morning.review("--diff")
    await morning.review("reject", "t-1", "Twice")
    await morning.work()
    assert "revision 2" in (await morning.review()).out
    await morning.review("--diff", CLAUDEBENCH_TASK="t-9")

    assert "has not shown revision 2 of t-1" in (await morning.review("merge", code=CONFLICT)).err
    assert morning.files("main") == []
    await morning.review("t-1", "--json")
    assert json.loads((await morning.review("merge", "--json")).out)["merged"] == ["t-1"]


async def test_a_terminal_gets_the_question(morning: Morning) -> None:
    """It names every change. The default answer merges nothing, and `y` merges."""
    await morning.work(*(f"touch {name}" for name in "abcdef"))
    for answer, files in [(b"\n", []), (b"y\n", list("abcdef"))]:
        controller, terminal = pty.openpty()
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "claudebench", "review", "merge",
            cwd=morning.top, env=os.environ | morning.variables, stdin=terminal, stdout=terminal, stderr=terminal,
        )  # fmt: skip
        os.write(controller, answer)
        await process.wait()
        printed = os.read(controller, 10_000).decode()
        os.close(terminal)
        os.close(controller)

        assert "Merge t-1, t-2, t-3, t-4, t-5 and t-6 into main? [y/N]" in printed
        assert morning.files("main") == files


async def test_dropped_work_never_reaches_the_history(morning: Morning) -> None:
    """It stays on its branch, which review names."""
    await morning.work("touch a", "echo canary > .env", "touch b")

    branch = json.loads((await morning.review("drop", "t-2", "--json")).out)["branch"]
    await morning.review("merge", "--yes")

    assert morning.files("main") == ["a", "b"]
    assert "canary" not in git(morning.top, "log", "--patch", "main")
    assert ".env" in morning.files(branch)
    assert f"saved on {branch}" in (await morning.review("t-2")).out
    assert (await morning.review()).out == NOTHING


async def test_a_drop_asks_before_it_affects_other_work(morning: Morning) -> None:
    """It names the change that would be evicted, and the task that depends on it."""
    await morning.work("echo 1 > a")
    await morning.work("echo 2 > a")
    await morning.client.call("task.create", text="touch b", dependsOn=["t-1"])

    warning = (await morning.review("drop", "t-1", code=CONFLICT)).err
    assert "t-2 changes the same lines in a, and would go back to its agent\nt-3 depends on it" in warning
    assert await morning.status("t-1") == "completed"

    await morning.review("drop", "t-1", "--yes")
    assert await morning.statuses() == {"t-2": "sent_back", "t-3": "question"}
    assert "it has a conflict in a" in (await morning.review()).out


async def test_a_drop_states_that_a_landed_dependant_needs_an_answer(morning: Morning) -> None:
    """The warning and the result agree with what review lists afterwards."""
    await morning.client.call("task.create", text="touch a")
    await morning.client.call("task.create", text="touch b", dependsOn=["t-1"])
    await morning.work()

    warning = (await morning.review("drop", "t-1", code=CONFLICT)).err
    assert "t-2 depends on t-1, and would wait for your decision" in warning
    assert "t-2 depends on t-1, and will wait for your decision" in (await morning.review("drop", "t-1", "--yes")).out
    assert await morning.statuses() == {"t-2": "question"}


async def test_a_drop_names_the_branch_of_work_that_never_landed(morning: Morning) -> None:
    """That is the branch of the task's worktree."""
    await morning.work("touch needs-a")

    _, branch = (await morning.review("drop", "t-1")).out.split("its work is saved on ")

    assert morning.files(branch.strip()) == ["needs-a"]


async def test_a_drop_waits_for_no_check(morning: Morning) -> None:
    """It holds at once, even while another process has the turn. The next worker rebuilds the branch."""
    await morning.work("touch a", "touch b")

    async with queue_up(morning.state_dir / "queue"):  # as during a check
        assert f"{LANDED} may keep its commit" in (await morning.review("drop", "t-1")).out
    assert "a change was removed since the check" in (await morning.review()).out
    await morning.work()
    assert morning.files(LANDED) == ["b"]


async def begin_slow_merge(morning: Morning) -> tuple[asyncio.Task[CommandResult], Path]:
    """Land t-1, and begin its merge. Return that command, and the file for which it waits before main moves."""
    await morning.work("touch a")
    has_begun = morning.top.with_name("has-begun")
    may_end = morning.top.with_name("may-end")
    smudge = f"touch {has_begun}; until test -e {may_end}; do sleep 0.05; done; cat"
    git(morning.top, "config", "filter.slow.smudge", f'if test "$PWD" = {morning.top}; then {smudge}; else cat; fi')
    write_files(morning.top, {".git/info/attributes": "a filter=slow\n"})
    merge = asyncio.create_task(morning.review("merge", "--yes"))
    await eventually(has_begun.exists, 60)
    return merge, may_end


async def test_a_drop_during_a_merge_is_refused(morning: Morning) -> None:
    """Once a merge writes the user's files, its change is merged, and no drop claims otherwise."""
    merge, may_end = await begin_slow_merge(morning)
    drop = asyncio.create_task(morning.review("drop", "t-1", "--yes", code=CONFLICT))
    await eventually(lambda: git(morning.top, "branch", "--list", "claudebench/*t-1*"), 60)
    may_end.touch()

    assert "merged t-1" in (await merge).out
    assert "t-1 is already merged" in (await drop).err


async def test_a_rejection_during_a_merge_asks_for_a_correction(morning: Morning) -> None:
    """It waits for the merge, and states that the change is merged."""
    merge, may_end = await begin_slow_merge(morning)
    rejection = asyncio.create_task(morning.review("reject", "t-1", "Add a test"))
    await eventually(lambda: rejection.done() or len(with_open(morning.state_dir / "merge.lock")) > 1, 60)
    may_end.touch()

    assert "merged t-1" in (await merge).out
    assert "it is already merged, so the correction will be a commit of its own" in (await rejection).out


async def test_review_claims_no_pass_on_a_target_that_has_moved(morning: Morning) -> None:
    """The check has not run with the target's new commits."""
    await morning.work("echo 1 > a")
    commit_files(morning.top, {"a": "something else"})

    assert (await morning.review()).out.startswith(f"1 landed on {LANDED}, main has moved since the check\n")


async def test_a_partial_merge_that_fails_changes_nothing(morning: Morning) -> None:
    """No branch moves and no task is reopened. The error has the check output."""
    await morning.work("touch a")
    await morning.work("touch needs-a")
    branches = git(morning.top, "for-each-ref", "refs/heads")

    assert "a is missing" in (await morning.review("merge", "t-2", "--yes", code=CONFLICT)).err

    assert git(morning.top, "for-each-ref", "refs/heads") == branches
    assert await morning.statuses() == {"t-1": "landed", "t-2": "landed"}


async def test_each_unusable_id_has_its_own_error(morning: Morning) -> None:
    """An id can be repeated, merged, not landed, unknown or malformed."""
    await morning.work("touch a")
    await morning.client.call("task.create", text="touch b")
    assert "t-1 is named twice" in (await morning.review("merge", "t-1", "1", code=2)).err
    await morning.review("merge", "--yes")

    for words, code, error in [
        ("merge t-1", CONFLICT, "t-1 is already merged"),
        ("drop t-1", CONFLICT, "t-1 is already merged"),
        ("merge t-2", CONFLICT, "t-2 has not landed yet"),
        ("merge t-3", 4, "t-3"),
        ("drop abcdef0", 4, "no change has the id or commit abcdef0"),
        ("merge all", 2, "such as t-7"),
    ]:
        assert error in (await morning.review(*words.split(), code=code)).err


async def test_a_commit_without_a_task_is_shown_as_such(morning: Morning) -> None:
    """An agent that moves the landing branch itself gets nothing past review."""
    commit = "git add unreviewed; git commit -qm Sidestep --author 'Eve <eve@example.com>'"
    await morning.work(f"echo canary > unreviewed; {commit}; git update-ref refs/heads/{LANDED} HEAD; touch a")
    commit_id = git(morning.top, "rev-parse", f"{LANDED}^")[:8]

    assert "which belongs to no task: Sidestep" in (await morning.review("merge", code=CONFLICT)).err
    assert f"it belongs to no task\n       commit {commit_id} by Eve" in (await morning.review()).out
    assert "+canary" in (await morning.review("--diff")).out
    await morning.review("drop", commit_id)
    await morning.review("merge", "--yes")
    assert morning.files("main") == ["a"]


async def test_each_step_of_a_change_has_an_event(morning: Morning) -> None:
    """A subscriber can select a failed check, a landing and a merge by their types."""
    await morning.work("if [ -e needs-a ]; then touch a; else touch needs-a; fi")
    await morning.review("merge", "--yes")

    events = (await morning.client.call("event.list", limit=200))["events"]
    assert {event["type"] for event in events} >= {"change.check_failed", "change.landed", "change.merged"}


async def test_a_merge_by_hand_is_noticed_even_during_a_check(morning: Morning) -> None:
    """Review shows it at once, and records it when the queue is free."""
    await morning.work("echo 1 > a")
    git(morning.top, "merge", "--squash", LANDED)
    git(morning.top, "commit", "--message", "all of it")

    async with queue_up(morning.state_dir / "queue"):
        assert (await morning.review()).out == NOTHING
    await morning.review()
    assert (await morning.client.call("change.get", id="t-1"))["state"] == "merged"


async def test_a_drop_only_closes_a_probably_merged_change(morning: Morning) -> None:
    """After a squash with an edit, the change needs the user, and its task stays completed."""
    await morning.work("seq -f 'this is line %g' 40 > a")
    edited = git(morning.top, "show", f"{LANDED}:a").replace("this is line 20", "something else entirely")
    commit_files(morning.top, {"a": f"{edited}\n"})

    assert await morning.statuses() == {"t-1": "probably_merged"}
    assert "review drop t-1` closes it, and your branch keeps it" in (await morning.review()).out
    assert "t-1 is closed" in (await morning.review("drop", "t-1")).out
    assert (await morning.statuses(), await morning.status("t-1")) == ({}, "completed")
    assert "t-1    merged" in (await morning.review("t-1")).out


async def test_unwanted_work_on_the_target_is_reported(morning: Morning) -> None:
    """This holds for rejected and for dropped work. A second drop closes the report."""
    await morning.work("touch a", "touch b")
    tip = git(morning.top, "rev-parse", LANDED)
    await morning.review("reject", "t-1", "no")
    await morning.review("drop", "t-2")
    git(morning.top, "merge", "--ff-only", tip)

    summary = (await morning.review()).out
    assert "the target branch has the rejected revision" in summary
    assert "you dropped it, but the target branch has it" in summary
    await morning.review("drop", "t-2")
    assert await morning.statuses() == {"t-1": "sent_back"}


async def test_a_merge_is_listed_until_it_is_pushed(morning: Morning, tmp_path: Path) -> None:
    """Review also works while the remote is down."""
    remote = str(tmp_path / "remote.git")
    git(tmp_path, "clone", "--quiet", "--bare", str(morning.top), remote)
    git(morning.top, "remote", "add", "origin", remote)
    await morning.work("touch a", "touch b", options=("--remote", "origin"))
    assert "main is not pushed to origin yet" in (await morning.review("merge", "t-2", "--yes")).out

    git(morning.top, "remote", "set-url", "origin", f"{remote}.gone")
    assert await morning.statuses() == {"t-1": "landed", "t-2": "unpushed"}
    git(morning.top, "remote", "set-url", "origin", remote)
    git(morning.top, "push", "--quiet", "origin", "main")
    assert await morning.statuses() == {"t-1": "landed"}


async def test_git_decides_what_can_be_merged(morning: Morning) -> None:
    """A change that was removed by hand is set aside, and one whose commits git lacks is in another clone."""
    await morning.work("touch a")
    git(morning.top, "branch", "--force", LANDED, "main")
    await add_landed(morning.client, "Landed elsewhere", sample_change())

    assert await morning.statuses() == {"t-1": "set_aside", "t-2": "elsewhere"}
    await morning.client.call("task.retry", id="t-1")
    await morning.work()
    assert await morning.statuses() == {"t-1": "landed", "t-2": "elsewhere"}


async def test_the_whole_diff_of_a_failed_task_comes_from_its_branch(morning: Morning) -> None:
    """The server has only the start of a large diff, and work that was dropped meanwhile is no part of it."""
    await morning.work("touch earlier")
    await morning.work(f"yes | head -n {DIFF_BYTES_MAX} > needs-a; echo the end >> needs-a")
    await morning.review("drop", "t-1")

    printed = (await morning.review("t-2")).out

    assert printed.startswith("t-2    failed")
    assert printed.endswith("+the end\n")
    assert "earlier" not in printed


async def test_a_worktree_is_listed_while_it_exists(morning: Morning, tmp_path: Path) -> None:
    """It is in progress while its task runs, and kept afterwards."""
    path = tmp_path / "kept"
    path.mkdir()
    held = await begin_task(morning.client, "Add a", worktree={"path": str(path), "branch": "claudebench/t-1"})
    assert f"in progress in {path}" in (await morning.review()).out

    await morning.client.call("task.complete", **held, result={"commit": "b" * 40, "branch": LANDED})
    assert f"work is kept in {path}" in (await morning.review()).out
    path.rmdir()
    assert (await morning.review()).out == NOTHING


async def test_a_change_in_the_queue_is_explained(morning: Morning) -> None:
    """`task why` and review state what a held task's change is waiting for."""
    held = await begin_task(morning.client, "Add a", worktree={"path": str(morning.top)})
    holder = {"taskId": "t-1", "epoch": held["epoch"], "series": "main"}
    for state, reason, text in (
        ("queued", "", "waits for its check"),
        ("checking", "", "checking"),
        ("conflict", "a.py", "has a conflict in a.py"),
    ):
        await morning.client.call("change.update", **holder, state=state, reason=reason)
        assert text in (await morning.client.call("task.why", id="t-1"))["explanation"]
    assert "it has a conflict in a.py" in (await morning.review()).out


async def test_a_batch_and_a_second_try_are_shown(morning: Morning) -> None:
    """Review states the batch's size, and prints the first try's output."""
    check = PASSED | {"batch": ["t-1", "t-2", "t-3"], "flakyOutput": "port in use"}
    await add_landed(morning.client, "Add is_slug", sample_change(check=check))

    printed = (await morning.review("--diff")).out

    for part in ("landed in a batch of 3", "passed at the second try", "port in use", "+def is_slug"):
        assert part in printed


async def test_without_the_repository_the_server_is_the_source(morning: Morning, tmp_path: Path) -> None:
    """Each task has a row with what a decision needs, and the stored diff of one that has not landed is shown."""
    await add_backlog(morning.client)
    await pause_worker(morning.client)
    morning.top = tmp_path

    summary = (await morning.review()).out
    assert summary.startswith("2 landed on claudebench/landed, unchecked · 1 asks you · 1 failed · 1 changed no")
    for part in ("or as an option?", "1 failed, 48 passed", "slug.worktrees/t-4", "waits for t-4", "t-5 --accept"):
        assert part in summary
    assert "\npaused: the check fails" in summary
    assert "+def is_slug" in (await morning.review("t-4")).out
