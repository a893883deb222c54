"""An undo in the situations in which it could destroy something."""

from __future__ import annotations

import math
import os
import sqlite3
import subprocess
import tempfile
from contextlib import closing, suppress
from itertools import count, islice
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.git import git
from tests.support.tables import for_each_row
from tests.support.undo import GIT_USER, LINES, create_shop, read_tree, write_files
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo.model import CallStart, UndoSelection
from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.model import UndoPlan

NOBODY = 65534
WORKTREE = "git worktree add -q .claude/worktrees/x && echo work > .claude/worktrees/x/new"
SUBMODULE = "git clone -q . ../lib && git -c protocol.file.allow=always submodule -q add ../lib && echo work > lib/new"
PRUNE = "git reflog expire --expire-unreachable=now --all && git gc -q --prune=now"
ACCIDENTS = (  # what was there, the calls of the agent, and a command that prints the same after the undo
    (WORKTREE, ["git worktree remove --force .claude/worktrees/x"], "git -C .claude/worktrees/x status -sb"),
    (SUBMODULE, ["rm -rf lib .git/modules"], "git -C lib status -sb"),
    ("git clone -q . nested", ["rm -rf nested"], "git -C nested log"),
    ("", ["rm -rf .git/*"], "git status -sb"),
    ("git branch a/b stash && git stash drop -q && git gc -q", ["git branch -qD a/b", PRUNE], "git log -p a/b"),
    ("git stash -q", ["git stash drop -q", "git stash drop -q"], "git stash list --format=%H | sort"),
    ("git checkout -q .", ["git stash pop -q"], "git stash list"),
    ("echo x > docs/$'\\xff\\n'", ["rm -r docs"], ""),
    ("", ["mv docs ../elsewhere && ln -s ../elsewhere docs"], ""),
    ("head -c 11000000 /dev/zero > large", ["chmod 600 large"], ""),
    ("", ["mkdir new && touch new/a new/.DS_Store"], ""),
)


def run(directory: Path, command: str) -> str:
    """Return the output of a command line, which must succeed."""
    return subprocess.check_output(("bash", "-ec", command), cwd=directory, env=os.environ | GIT_USER, text=True)


def call(snapshots: LocalSnapshots, shop: Path, command: str) -> None:
    """Run a command line as a call of the agent."""
    with snapshots.calling(shop):
        run(shop, command)


def describe(plan: UndoPlan) -> dict[str, str]:
    """Return the action for each path."""
    return {step.path: step.action for step in plan.steps}


@pytest.fixture
def snapshots(tmp_path: Path) -> Iterator[LocalSnapshots]:
    """Snapshots without a server."""
    with closing(LocalSnapshots(tmp_path / "data")) as opened:
        yield opened


@for_each_row("accident", ACCIDENTS)
def test_one_undo_brings_everything_back(accident: tuple[str, list[str], str]) -> None:
    """Worktrees, submodules, pruned commits, stashes and unusual files are as before."""
    preparation, commands, check = accident
    with tempfile.TemporaryDirectory() as folder, closing(LocalSnapshots(Path(folder).resolve() / "data")) as snapshots:
        shop = create_shop(Path(folder).resolve() / "shop")
        run(shop, preparation)
        before = read_tree(shop), run(shop, check)
        for command in commands:
            call(snapshots, shop, command)
        snapshots.undo("ada")

        assert (read_tree(shop), run(shop, check)) == before
        assert snapshots.plan("ada").steps == []


@pytest.mark.parametrize(
    "layout", ["git init -q --separate-git-dir ../shop.git", "git init -q --separate-git-dir .bare"]
)
def test_commits_stay_whatever_the_git_directory_is_named(snapshots: LocalSnapshots, shop: Path, layout: str) -> None:
    """The objects of the agent's commit are not removed like files, since a later commit needs them."""
    run(shop, layout)
    call(snapshots, shop, "touch new && git add new && git commit -qm agent")
    run(shop, "git commit -qam person")

    assert describe(snapshots.undo("ada")) == {"new": "remove"}
    run(shop, "git fsck")


def test_a_worktree_inside_of_a_bare_repository_is_undone(snapshots: LocalSnapshots, shop: Path) -> None:
    """Its files are not those of the repository around it."""
    run(shop, "git clone -q --bare . ../bare && git -C ../bare worktree add -q main")
    call(snapshots, shop.parent / "bare/main", "git rm -q run.sh && git commit -qm agent")

    assert describe(snapshots.undo("ada")) == {"run.sh": "restore"}


def test_nothing_outside_is_undone_through_a_git_file(snapshots: LocalSnapshots, shop: Path) -> None:
    """A repository cannot make another directory a part of its checkout."""
    run(shop, "mkdir ../other && echo ../../other > .git/commondir")
    call(snapshots, shop, "touch new ../other/mine")

    assert describe(snapshots.undo("ada")) == {"new": "remove"}


def test_a_worktree_in_which_others_work_stays(snapshots: LocalSnapshots, shop: Path) -> None:
    """Of two worktrees that an agent has added, only the unused one is removed."""
    call(snapshots, shop, "git worktree add -q used && git worktree add -q unused")
    with snapshots.calling(shop / "used", "bob"):
        run(shop, "echo more >> used/run.sh")

    assert describe(snapshots.undo("ada"))["unused/"] == "remove"
    assert run(shop / "used", "git status --short") == " M run.sh\n"


def test_a_checkout_inside_of_git_is_not_called_saved(snapshots: LocalSnapshots, shop: Path) -> None:
    """Its files count as git's own, which no undo reverts."""
    run(shop, "git worktree add -q .git/trees/x")
    start = CallStart(workspace="w", agent="ada", summary="", directories=(f"{shop}/.git/trees/x",))

    assert snapshots.run(snapshots.requests.begin("ada", start, math.inf)).problem


def test_a_repository_that_ends_the_process_is_read_once(shop: Path) -> None:
    """The next process does not take over a call whose history could not be read."""
    run(shop, f"echo 'a b c <d> {'1' * 5000} +0000' >> .git/logs/refs/stash")
    with closing(LocalSnapshots(shop.parent / "data")) as first, pytest.raises(ValueError, match="digits"):
        call(first, shop, "rm .git/logs/refs/stash")

    with closing(LocalSnapshots(shop.parent / "data")) as second:
        assert second.requests.background == []


def test_moved_content_is_not_removed(snapshots: LocalSnapshots, shop: Path) -> None:
    """If a file cannot get its content back, the file with the only copy stays."""
    call(snapshots, shop, "mv .env .env.old && tail -20 src/auth.py > src/part.py && sed -i 21,40d src/auth.py")
    call(snapshots, shop, "echo import os >> src/part.py && touch other")
    run(shop, "echo KEY=2 > .env && sed -i 20d src/auth.py")

    steps = describe(snapshots.undo("ada"))
    assert steps == dict.fromkeys((".env", ".env.old", "src/auth.py", "src/part.py"), "skip") | {"other": "remove"}


def test_nothing_is_written_through_a_link(snapshots: LocalSnapshots, shop: Path) -> None:
    """A directory that is a link now gets no file, and one that is gone comes back with its mode."""
    (shop / "src").chmod(0o700)
    call(snapshots, shop, "rm docs/a.md src/app.py")
    run(shop, "mv docs ../elsewhere && ln -s ../elsewhere docs && rm -r src")

    assert describe(snapshots.undo("ada")) == {"docs/a.md": "skip", "src/": "restore"}
    assert (read_tree(shop)["src"][0], (shop / "docs/a.md").exists()) == ("drwx------", False)


def test_only_selects_nothing_but_the_calls(snapshots: LocalSnapshots, shop: Path) -> None:
    """A path with `..` is a filter like any other, and the plan still names a doubt that it overrides."""
    with snapshots.calling(shop, "bob"):
        call(snapshots, shop, "rm .env run.sh docs/a.md")

    with pytest.raises(NotFound):
        snapshots.plan("ada", "../other")
    assert describe(snapshots.plan("ada", "docs/../.env")) == {".env": "restore"}
    (detail,) = {step.detail for step in snapshots.plan("ada", "..").steps}
    assert "deleted while" in detail


def test_rewritten_commits_get_a_name(snapshots: LocalSnapshots, shop: Path) -> None:
    """After an amend or a rebase the branch stays. A branch that the user has deleted does not come back."""
    run(shop, "git stash -q && git branch side")
    first = git(shop, "rev-parse", "HEAD")
    call(snapshots, shop, "git switch -q side && git commit -q --allow-empty -m side && git switch -q main")
    call(snapshots, shop, "git commit -q --amend -m other")
    call(snapshots, shop, "git rebase -q --onto HEAD~ HEAD")
    run(shop, "git branch -qD side")
    before = read_tree(shop), git(shop, "branch", "-v")
    plan = snapshots.undo("ada")

    assert (read_tree(shop), git(shop, "branch", "-v")) == before
    assert git(shop, "rev-parse", f"undo/{plan.calls[-1]}/main") == first


def test_a_database_goes_with_its_log(snapshots: LocalSnapshots, shop: Path) -> None:
    """A named database comes back with its write-ahead log. An old log is not put beside a newer database."""
    with closing(sqlite3.connect(shop / "live.db", isolation_level=None)) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE orders AS SELECT 1")
        run(shop, "cp live.db shop.db && cp live.db-wal shop.db-wal")
    call(snapshots, shop, "rm shop.db*")
    assert describe(snapshots.undo("ada", "shop.db")) == {"shop.db": "restore", "shop.db-wal": "restore"}

    call(snapshots, shop, "rm shop.db-wal")
    run(shop, "cp live.db shop.db")
    assert describe(snapshots.undo("ada")) == {"shop.db-wal": "skip"}


def test_a_call_is_undone_while_it_runs(snapshots: LocalSnapshots, shop: Path) -> None:
    """The undo is not the work of the call, and the call is kept, so both can be undone later."""
    before = read_tree(shop)
    with snapshots.calling(shop):
        run(shop, "rm -r docs")
        first = snapshots.undo("ada", "docs")
    snapshots.undo(first.undo_id)
    assert not (shop / "docs").exists()
    snapshots.undo("ada")
    assert read_tree(shop) == before


def test_read_only_directories_are_restored() -> None:
    """A user who is not root gets files back into directories that the call has made read-only."""
    user = os.geteuid()
    os.seteuid(user or NOBODY)
    try:
        with (
            tempfile.TemporaryDirectory() as folder,
            closing(LocalSnapshots(Path(folder).resolve() / "d")) as snapshots,
        ):
            write_files(shop := Path(folder).resolve() / "shop", {".git/HEAD": "", "src/app.py": LINES})
            before = read_tree(shop)
            with snapshots.calling(shop):
                write_files(shop, {"src/app.py": "", "cache/module": ""})
                for name in ("src", "cache"):
                    (shop / name).chmod(0o555)
            snapshots.undo("ada")
            assert read_tree(shop) == before
    finally:
        os.seteuid(user)


def test_a_mode_that_is_set_during_the_scan_is_kept(snapshots: LocalSnapshots, tmp_path: Path) -> None:
    """An undo does not replace a directory whose mode somebody has set after the plan, at whatever moment."""
    write_files(shop := tmp_path.resolve() / "shop", {".git/HEAD": "", "a": LINES})
    call(snapshots, shop, "rm a && mkdir -m 755 a && mkdir a/b")
    for steps in count():
        (shop / "a").chmod(0o755)
        undo = snapshots.requests.undo(UndoSelection("w", "ada"), snapshots.plan("ada").fingerprint)
        (shop / "a").chmod(0o755)  # so that the scan looks at it
        if len([*islice(undo, steps)]) < steps:
            break
        (shop / "a").chmod(0o700)
        with suppress(Conflict):
            snapshots.run(undo)
        assert (shop / "a").is_dir()
    assert (shop / "a").is_file()
