"""What an agent has done to a checkout can be reverted, and the work of others stays."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.colleagues import VENDORS
from tests.support.git import git
from tests.support.undo import LINES, Developer, describe_steps, list_calls, read_tree, run_shell, undo, write_files

from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient

ACCIDENTS = (
    "git reset --hard",
    "git checkout -- .",
    "git clean -fdX",
    "git clean -fdx",
    "git stash drop",
    "git branch -D old",
    "rm -rf docs",
    "sed -i d src/app.py",
    "chmod -R go-rx . && rm -r docs && echo x > docs",
    "python3 -c 'import os; os.remove(\"shop.db\")'",
    "rm -rf .git",
    "rm -rf .git && git init -q",
    "rm -rf .git/objects/??",
    "cd .. && mv shop gone",
    "python3 -c 'import shutil, os; shutil.rmtree(os.getcwd())'",
)


def read_history(shop: Path) -> list[str]:
    """Return the commits of the stashes and branches."""
    return [git(shop, "stash", "list", "--format=%H %s"), git(shop, "log", "--stat", "main", "old")]


@pytest.mark.parametrize("command", ACCIDENTS)
async def test_an_accident_is_undone(ada: Developer, operator: RawClient, shop: Path, command: str) -> None:
    """After the undo, files, modes, links, stashes and branches are as before."""
    (shop / "shop.db").write_bytes(b"\0" * 11_000_000)
    git(shop, "branch", "old", "HEAD~")
    before = read_tree(shop), read_history(shop)

    await ada.execute(command)
    (call,) = await list_calls(operator)
    await undo(operator, call["id"])

    assert (call["instanceId"], call["summary"], call["notSaved"]) == (ada.name, command, "")
    assert (read_tree(shop), read_history(shop)) == before
    assert (await operator.call("undo.plan", target=call["id"]))["steps"] == []


@pytest.mark.parametrize("vendor", VENDORS)
async def test_an_undo_can_be_undone(agents: RawClient, operator: RawClient, shop: Path, vendor: str) -> None:
    """The edits and commands of any agent go, come back, and go again. A call that only reads is not listed."""
    agent = await Developer(agents, shop, vendor).join()
    before = read_tree(shop)
    await agent.write("new/deep/file.py", "new\n")
    await agent.execute("cat .gitignore")
    await agent.execute("mv docs manual && echo more >> new/deep/file.py")
    after = read_tree(shop)

    first = await undo(operator, agent.name)
    assert read_tree(shop) == before
    await undo(operator, first["undoId"])
    assert read_tree(shop) == after
    await undo(operator, agent.name)
    assert read_tree(shop) == before
    assert describe_steps(first) == {"docs/": "restore", "manual/": "remove", "new/": "remove"}
    assert len(first["calls"]) == 2


async def test_later_changes_of_others_stay(ada: Developer, agents: RawClient, operator: RawClient, shop: Path) -> None:
    """Other lines are merged, the same lines are left alone, and both agents get a message."""
    bob = await Developer(agents, shop, "codex").join()
    await ada.execute("sed -i 's/^line 2$/ada/' src/app.py src/auth.py && rm .env")
    await ada.stop()
    await bob.write("src/auth.py", (shop / "src/auth.py").read_text().replace("line 30", "bob"))
    await list_calls(operator)
    await run_shell(shop, "sed -i s/^ada/mine/ src/app.py")

    leased = await operator.call("undo.plan", target=ada.name)
    await bob.stop()
    plan = await undo(operator, ada.name)

    assert describe_steps(leased)["src/auth.py"] == "skip"
    assert [(step["action"], step["path"], step["detail"]) for step in plan["steps"]] == [
        ("skip", "src/app.py", "you changed the same lines"),
        ("merge", "src/auth.py", f"keeps the later change by {bob.name}"),
        ("restore", ".env", ""),
    ]
    assert (shop / "src/auth.py").read_text() == LINES.replace("line 30", "bob")
    assert "mine" in (shop / "src/app.py").read_text()
    assert all("The user has undone" in text for text in (await ada.end_call(), await bob.end_call()))


async def test_only_what_was_planned_is_done(ada: Developer, operator: RawClient, shop: Path) -> None:
    """If a file changes between the plan and the undo, nothing is undone."""
    await ada.execute("sed -i 2d src/app.py && rm .env")
    plan = await operator.call("undo.plan", target=ada.name)
    write_files(shop, {"src/app.py": (shop / "src/app.py").read_text() + "mine\n"})

    with pytest.raises(ClaudeBenchError, match="changed since the dry run"):
        await operator.call("undo.apply", target=ada.name, fingerprint=plan["fingerprint"])
    assert not (shop / ".env").exists()


async def test_a_task_has_its_own_calls(ada: Developer, operator: RawClient, shop: Path) -> None:
    """The undo of a task has the calls from its start to its end, however long their scans take."""
    await operator.call("task.create", text="Tidy up")
    async with ada.calling("Bash", {"command": "make"}):
        write_files(shop, {f"before/{n}": "stays" for n in range(500)})
    await ada.use("next_task")
    await ada.execute("rm -r docs")
    await ada.use("finish_task", outcome="completed", summary="done")

    assert describe_steps(await undo(operator, "t-1")) == {"docs/": "restore"}
    assert (shop / "before").exists()


async def test_commands_at_the_same_time(ada: Developer, agents: RawClient, operator: RawClient, shop: Path) -> None:
    """While another command runs, a call is the author only of what it names. `only` reverts the rest."""
    bob = await Developer(agents, shop, "codex").join()
    write_files(shop, {"all.make": "touch made.txt"})
    async with bob.calling("Bash", {"command": "make"}):
        await ada.execute("rm -r docs; sh ./*.make")
        await list_calls(operator)

    assert describe_steps(await undo(operator, ada.name)) == {"docs/": "restore", "made.txt": "unsure"}
    assert describe_steps(await undo(operator, ada.name, "made.txt")) == {"made.txt": "remove"}


async def test_what_was_not_saved_is_not_absent(ada: Developer, operator: RawClient, shop: Path) -> None:
    """A renamed `node_modules` is not removed, and a file that is too large for a copy is reported as lost."""
    write_files(shop, {"node_modules/left-pad/index.js": "pad\n"})
    with (shop / "shop.db").open("wb") as file:
        file.truncate(2**30)
    await ada.execute("mv node_modules old && echo row >> shop.db")
    (call,) = await list_calls(operator)

    assert call["notSaved"] == "shop.db could not be saved"
    assert describe_steps(await undo(operator, ada.name)) == {
        call["id"]: "lost",
        "node_modules/": "lost",
        "old/": "skip",
        "shop.db": "lost",
    }
    assert (shop / "old/left-pad/index.js").exists()


async def test_no_branch_is_moved(ada: Developer, operator: RawClient, shop: Path) -> None:
    """The files of a switch stay. After a reset, the files come back, and the commit gets a name."""
    await run_shell(shop, "git stash -q && git branch old HEAD~")
    await ada.execute("git switch -q old")
    switched = await undo(operator, ada.name)
    await run_shell(shop, "git switch -q main")
    before = read_tree(shop)
    commit = git(shop, "rev-parse", "HEAD")
    await ada.execute("git reset -q --hard HEAD~")
    reset = (await list_calls(operator))[0]
    await undo(operator, reset["id"])

    assert set(describe_steps(switched).values()) == {"skip"}
    assert (reset["history"], read_tree(shop)) == ("main", before)
    assert git(shop, "rev-parse", f"undo/{reset['id']}/main") == commit != git(shop, "rev-parse", "HEAD")


async def test_a_worktree_has_the_history_of_its_repository(agents: RawClient, operator: RawClient, shop: Path) -> None:
    """A stash that is dropped in another worktree comes back."""
    git(shop, "worktree", "add", "--quiet", "../other")
    agent = await Developer(agents, shop.with_name("other")).join()
    stashes = git(shop, "stash", "list")
    await agent.execute("git stash drop -q")
    await undo(operator, agent.name)

    assert git(shop, "stash", "list") == stashes != ""


async def test_an_interrupted_call_can_be_undone(ada: Developer, operator: RawClient, shop: Path) -> None:
    """A call that the user has interrupted is listed with what it has done so far."""
    before = read_tree(shop)
    await ada.run("./tidy", tool_use_id="never-ends")
    await run_shell(shop, "rm -r docs")
    await ada.hook("Interrupt")
    (call,) = await list_calls(operator)
    await undo(operator, call["id"])

    assert (call["deleted"], read_tree(shop)) == (3, before)


async def test_no_program_of_the_repository_runs(ada: Developer, operator: RawClient, shop: Path) -> None:
    """Saving, a merge and a restore start no filter, merge driver, hook or monitor."""
    mark = shop.with_name("ran")
    for name in ("filter.x.clean", "filter.x.smudge", "merge.x.driver", "core.fsmonitor", "diff.x.textconv"):
        git(shop, "config", name, f"touch {mark}")
    write_files(shop, {".gitattributes": "* filter=x merge=x diff=x\n"})
    await ada.execute("sed -i 2d src/app.py && rm run.sh")
    await list_calls(operator)
    await run_shell(shop, "echo mine >> src/app.py")

    assert "-line 2\n" in (await operator.call("undo.diff", target=ada.name))["diff"]
    assert describe_steps(await undo(operator, ada.name)) == {"src/app.py": "merge", "run.sh": "restore"}
    assert not mark.exists()


async def test_an_agent_cannot_read_or_undo(ada: Developer, agents: RawClient) -> None:
    """The commands need the operator token."""
    await ada.execute("rm .env")
    for command in ("undo.diff", "undo.plan"):
        with pytest.raises(ClaudeBenchError, match="operator token"):
            await agents.call(command, target=ada.name)


async def test_a_wrong_path_is_an_error(ada: Developer, operator: RawClient) -> None:
    """A path that the target has not changed is refused, also beside one that it has."""
    await ada.execute("rm .env")

    with pytest.raises(ClaudeBenchError, match="no change of notse"):
        await undo(operator, ada.name, ".env", "notse")


async def test_a_complete_undo_is_listed_as_such(ada: Developer, operator: RawClient) -> None:
    """A file that the agent has created and deleted again counts as undone with the rest."""
    await ada.execute("echo x > junk && rm .env")
    await ada.execute("rm junk")
    await undo(operator, ada.name)

    assert [each["undone"] for each in await list_calls(operator, target=ada.name)] == [1, 2]


async def test_a_deleted_file_returns_to_its_holder(
    ada: Developer, agents: RawClient, operator: RawClient, shop: Path
) -> None:
    """A lease does not keep a missing file away, and its holder gets the message."""
    bob = await Developer(agents, shop, "codex").join()
    await bob.write("new.py", "work\n")
    async with ada.calling("Bash", {"command": "make clean"}):
        (shop / "new.py").unlink()

    assert describe_steps(await undo(operator, ada.name)) == {"new.py": "restore"}
    assert "new.py" in await bob.end_call()


async def test_a_forgotten_path_is_reported_until_saved_again(ada: Developer, operator: RawClient, shop: Path) -> None:
    """The plan names a call whose files were not saved."""
    await operator.call("undo.forget", path=str(shop / "src"))
    await ada.execute("sed -i 1d src/auth.py")
    (unsaved,) = await list_calls(operator)
    await operator.call("undo.forget", path=str(shop / "src"), saveAgain=True)
    await ada.execute("sed -i 1d src/app.py")

    assert describe_steps(await undo(operator, ada.name)) == {unsaved["id"]: "lost", "src/app.py": "restore"}
