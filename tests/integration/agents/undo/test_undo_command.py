"""`claudebench undo`, as a user types it."""

from __future__ import annotations

import json
import os
import sys
import tarfile
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import CommandResult, run_command
from tests.support.git import git
from tests.support.terminal import open_terminal
from tests.support.undo import LINES, Developer, list_calls, read_tree, write_files

from claudebench.agents.undo.model import DAMAGED
from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from claudebench.testing import RawClient, Server

    Undo = Callable[..., Awaitable[CommandResult]]


@pytest.fixture
def workspace(shop: Path) -> str:
    """The workspace that commands in the checkout use."""
    return find_workspace(shop)


@pytest.fixture
def undo(shared: Server, tmp_path: Path) -> Undo:
    """Run `claudebench undo` with arguments in a directory. Its own files are outside of the checkout."""
    variables = {"CLAUDEBENCH_URL": shared.url, "XDG_CONFIG_HOME": str(tmp_path / "config")}
    return lambda cwd, *args: run_command(cwd, "undo", *args, environment=variables)


async def test_nothing_changes_without_yes(ada: Developer, shop: Path, undo: Undo) -> None:
    """Without a terminal the command is a dry run, and names from an agent cannot control a terminal."""
    empty = await undo(shop)
    await ada.execute("rm -r docs; touch \"$(printf 'a\\033[2J\\nb')\"")
    after = read_tree(shop)

    results = [await undo(shop, *args) for args in ([ada.name], [ada.name, "--json"], ["show", ada.name], [])]

    assert (empty.out, empty.err.partition(";")[0]) == ("", "there is nothing to undo in this repository")
    assert results[0].out == "restore  docs/ (3 files)\nremove   a\\x1b[2J\\nb\n"
    assert results[0].err == "This is a dry run. To change 4 files, add --yes.\n"
    assert json.loads(results[1].out)["undoId"] == ""
    assert "\t3 files deleted, 1 created\trm -r docs" in results[3].out
    assert not any("\x1b" in each.out for each in results)
    assert read_tree(shop) == after


async def test_the_list_names_a_busy_database(ada: Developer, shop: Path, undo: Undo) -> None:
    """A file that keeps changing during a call counts once, and the row names it because the command does not."""
    write_files(shop, {"data/dev.db": "0"})
    async with ada.calling("Bash", {"command": "pytest"}):
        write_files(shop, {"data/dev.db": "11"})
        await undo(shop)
        write_files(shop, {"data/dev.db": "222"})

    assert "\tdev.db changed\tpytest" in (await undo(shop)).out


async def test_a_terminal_offers_the_unsure_files(ada: Developer, shared: Server, shop: Path) -> None:
    """The default answer to the second question keeps a script's changes, and one `y` reverts them all."""
    before = read_tree(shop)
    await ada.execute("rm run.sh")
    async with ada.calling("Bash", {"command": "python rewrite_all.py"}):
        write_files(shop, {"src/app.py": "new\n", "src/auth.py": "new\n"})
    command = (sys.executable, "-m", "claudebench", "undo", ada.name)
    variables = {**os.environ, "CLAUDEBENCH_URL": shared.url, "XDG_CONFIG_HOME": str(shop.parent / "config")}

    for keys, question in (("y\n\n", "Also revert 2 unsure files"), ("y\n", "Revert 2 unsure files")):
        async with open_terminal(command, variables, shop, columns=200, rows=40) as terminal:
            terminal.type(keys)
            await terminal.has_shown(question)
            await terminal.has_shown("Done")

    assert read_tree(shop) == before


async def test_paths_name_the_files_of_another_worktree(agents: RawClient, shop: Path, undo: Undo) -> None:
    """A path from the current directory stands for the same file in the worktree of the call."""
    git(shop, "worktree", "add", "--quiet", str(other := shop.parent / "other"))
    bob = await Developer(agents, other).join()
    await bob.execute("rm src/app.py src/auth.py run.sh")

    done = await undo(shop / "src", bob.name, "--only", "auth.py", "--only", "../../other/run.sh", "--yes")

    assert done.out.startswith(f"In {other}:\nrestore  run.sh, src/auth.py\nDone.")
    assert [(other / name).exists() for name in ("src/app.py", "src/auth.py", "run.sh")] == [False, True, True]


async def test_the_list_leaves_out_a_removed_worktree(agents: RawClient, shop: Path, undo: Undo) -> None:
    """Its calls cannot be undone, and would hide those that can. Their changes can still be read."""
    git(shop, "worktree", "add", "--quiet", str(other := shop.parent / "other"))
    bob = await Developer(agents, other).join()
    await bob.execute("rm run.sh")
    assert "rm run.sh" in (await undo(shop)).out

    git(shop, "worktree", "remove", "--force", str(other))

    assert "rm run.sh" not in (await undo(shop)).out
    assert "run.sh" in (await undo(shop, "show", bob.name)).out


async def test_a_task_is_found_from_outside(ada: Developer, operator: RawClient, shop: Path, undo: Undo) -> None:
    """When the checkout is gone, the list and the id of a task still work; in another repository the id does not."""
    for _ in range(7):  # no other workspace of this server has the id
        task = await operator.call("task.create", text="Tidy up")
    await ada.use("next_task", id=task["id"])
    before = read_tree(shop)
    await ada.execute("cd .. && mv shop gone")
    await list_calls(operator)

    listed = await undo(shop.parent)
    elsewhere = await undo(shop.parent / "gone", "t-7", "--yes")
    done = await undo(shop.parent, "t-7", "--yes")

    assert f"\t{ada.name}\tt-7\tshop\t" in listed.out
    assert (elsewhere.code, done.code) == (4, 0)
    assert read_tree(shop) == before


async def test_a_busy_file_is_no_failure(ada: Developer, shared: Server, shop: Path) -> None:
    """The undo is complete although a program opens a kept file between the plan and the answer."""
    async with ada.calling("Bash", {"command": "touch new.py; pytest"}):
        write_files(shop, {"new.py": "", "server.log": "GET /\n"})
    command = (sys.executable, "-m", "claudebench", "undo", ada.name)
    variables = {**os.environ, "CLAUDEBENCH_URL": shared.url, "XDG_CONFIG_HOME": str(shop.parent / "config")}

    async with open_terminal(command, variables, shop, columns=200, rows=40) as terminal:
        await terminal.has_shown("Change 1 file")
        with (shop / "server.log").open("a"):
            terminal.type("y\nn\n")
            await terminal.has_shown("Done")


async def test_a_step_that_fails_is_reported(ada: Developer, shop: Path, undo: Undo) -> None:
    """The command names the file and exits with 1, and a repetition does the rest."""
    await ada.execute("rm src/auth.py run.sh")
    (blocked := shop / "src/.claudebench-undo").mkdir()

    failed = await undo(shop, ada.name, "--yes")
    blocked.rmdir()
    repeated = await undo(shop, ada.name, "--yes")

    assert (failed.code, repeated.code) == (1, 0)
    assert "\nfailed   src/auth.py  " in failed.out
    assert (shop / "src/auth.py").read_text() == LINES


async def test_a_secret_is_forgotten_through_a_link(ada: Developer, shop: Path, undo: Undo) -> None:
    """The path may lead through a linked directory, and the content is gone from the diff afterwards."""
    await ada.execute("rm .env")
    (shop.parent / "link").symlink_to(shop)
    shown = await undo(shop, "show", ada.name, ".env")

    unconfirmed = await undo(shop, "forget", ".env")
    erased = await undo(shop.parent, "forget", "link/src/../.env", "--yes")

    assert "-KEY=1" in shown.out
    assert "add --yes" in unconfirmed.err
    assert erased.out == "erased 1 version of 1 file\n"
    assert "KEY" not in (await undo(shop, "show", ada.name)).out


async def test_an_agent_leaves_the_undo_to_the_user(ada: Developer, shop: Path, undo: Undo) -> None:
    """Its own call is denied. What the user restores while it works is not taken for a change of the agent."""
    await undo(shop)  # in these tests, the first command writes its settings into the checkout
    await ada.execute("rm src/auth.py")

    with pytest.raises(AssertionError, match="Give the user the command"):
        await ada.execute(f"claudebench undo {ada.name} --yes")
    async with ada.calling("Bash", {"command": "make"}):
        await undo(shop, ada.name, "--yes")

    assert (shop / "src/auth.py").read_text() == LINES
    assert (await undo(shop, ada.name)).out == "Nothing is left to undo.\n"


async def test_doctor_shows_the_snapshots_and_a_backup_has_none(ada: Developer, shared: Server, shop: Path) -> None:
    """`doctor` names the folder, and each problem with its fix. No part of a backup is from this folder."""
    await ada.execute("rm .env")
    folder = shared.data_dir / "undo"
    settings = {"CLAUDEBENCH_DATA_DIR": str(shared.data_dir)}

    async def check() -> Any:
        report = await run_command(shop, "doctor", "--json", environment=settings | {"HOME": str(shop.parent)})
        return next(each for each in json.loads(report.out)["checks"] if each["name"] == "undo")

    healthy = await check()
    (folder / DAMAGED).touch()
    damaged = await check()
    (folder / DAMAGED).unlink()
    await run_command(shop, "data", "backup", shop.parent / "backup", environment=settings)

    assert (healthy["level"], damaged["level"]) == ("ok", "warning")
    assert healthy["message"].endswith(f"of at most 2,048 MB in {folder}, kept for 7 days")
    assert damaged["fix"] == f"delete {folder / DAMAGED}"
    with tarfile.open(shop.parent / "backup") as archive:
        assert [name for name in archive.getnames() if "undo" in name or "snapshots" in name] == []
