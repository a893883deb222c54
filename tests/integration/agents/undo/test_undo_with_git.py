"""An undo reverts the agent's own lines, and keeps what a pull, merge, rebase or switch has brought."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.tables import for_each_row
from tests.support.undo import GIT_USER, LINES, Developer, undo, write_files
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo.model import UndoLimits

if TYPE_CHECKING:
    from claudebench.testing import RawClient

SETUP = """git init -qb main && git add . && git commit -qm first && git clone -q . ../shop
add 1 COLLEAGUE && mkdir lib && echo LIBRARY > lib/new && git add . && git commit -qm colleague"""
# `add 5 WORD` inserts a line after "line 5". `resolve` keeps both sides of a conflict.
FUNCTIONS = r"""add() { perl -pi -e "s/^line $1(\r?\n)/\$&$2\$1/" app.py; }
resolve() { perl -ni -e 'print unless /^[<=>]{7}/' app.py; }
"""
EDIT = "add 20 AGENT"
COMMIT = "git commit -qam work"
CLASH = f"add 1 AGENT && {COMMIT}"
REBASE = "git pull --rebase"
MERGE = "git pull --no-rebase"
CONTINUE = "git add -u && git rebase --continue"
MINE = "user: add 30 USER"
PULLED = "COLLEAGUE LIBRARY"


class GitStory(NamedTuple):
    """Calls, commands of the user and undos; then the words that a last undo leaves, and a part of its plan."""

    commands: list[str]
    words: str
    remark: str = ""


STORIES = (
    GitStory([REBASE], PULLED, "2 files that only git changed"),
    GitStory([EDIT, COMMIT, MERGE], PULLED, "keeps what git brought"),
    GitStory([f"{EDIT} && {COMMIT} && {REBASE} && add 10 MORE"], PULLED),
    GitStory([MINE, f"{EDIT} && {REBASE} --autostash"], f"{PULLED} USER"),
    GitStory([MINE, EDIT, "git stash", REBASE, "git stash pop"], f"{PULLED} USER"),
    GitStory([EDIT, f"{COMMIT} && git fetch && git cherry-pick origin/main"], PULLED),
    GitStory([f"{MINE} && {COMMIT}", "git fetch && git reset --hard origin/main"], f"{PULLED} USER"),
    GitStory([EDIT, f"user: {REBASE} --autostash"], PULLED),
    GitStory([REBASE, "rm -r lib"], PULLED),
    GitStory([EDIT, f"{COMMIT} && git reflog expire --expire=all --all && {REBASE}"], PULLED),
    GitStory(["user: git config core.autocrlf true; rm app.py; git checkout .", f"{REBASE} && {EDIT}"], PULLED),
    # Conflicts
    GitStory([MINE, CLASH, f"! {MERGE}", "resolve; add 9 FIX", COMMIT], f"{PULLED} USER"),
    GitStory([CLASH, f"{MINE} && {COMMIT}", f"! {REBASE}", "resolve", CONTINUE], f"{PULLED} USER"),
    GitStory([f"{CLASH}; ! {REBASE}; resolve; {CONTINUE}"], PULLED),
    GitStory([CLASH, f"! {REBASE}", "git rebase --abort"], ""),
    GitStory(["add 1 AGENT", f"{REBASE} --autostash", "resolve"], PULLED),
    GitStory([CLASH, f"! {MERGE}"], f"AGENT {PULLED}", "only a part"),
    GitStory([f"user: add 1 USER; {COMMIT}", f"! {MERGE}", "resolve", COMMIT], f"{PULLED} USER", "conflict"),
    # Branches
    GitStory([MINE, "git branch old; git stash", REBASE, "git stash pop", f"user: {COMMIT}; git switch old"], ""),
    GitStory([EDIT, "user: git switch -c side"], ""),
    GitStory(["git switch -c side", EDIT, COMMIT, "git switch main"], "", "was changed on side"),
    GitStory(["git switch -c side", EDIT, COMMIT, "git switch main; touch x", "undo", "user: git switch side"], ""),
    GitStory(["git switch -c side", EDIT, COMMIT, "user: git switch main; git merge --squash side"], ""),
    GitStory([f"user: git branch old; {REBASE}", f"rm -r lib; {COMMIT}", "user: git switch old"], "", "on main"),
    GitStory([EDIT, "touch x", "user: git stash", "undo", "user: git stash pop"], ""),
    GitStory([MINE, "git stash; git fetch; git switch -d origin/main", "git switch main; git stash pop"], "USER"),
)
SQUASH = "git merge --squash origin/main"
FETCH = "user: git fetch"
UNSURE = "may have written it"
SHARED_STORIES = (
    GitStory([FETCH, SQUASH, "echo AGENT >> app.py"], PULLED, UNSURE),
    GitStory([FETCH, "user: git gc -q", f"{SQUASH} && {COMMIT}"], PULLED, UNSURE),
    GitStory([FETCH, "git checkout origin/main -- app.py lib"], PULLED, UNSURE),
    GitStory([FETCH, f"git restore --source origin/main app.py && {COMMIT}"], "COLLEAGUE", UNSURE),
    GitStory([FETCH, "git cherry-pick -n origin/main"], PULLED, UNSURE),
    GitStory([MINE, "user: git stash", "git stash pop"], "USER", UNSURE),
    GitStory([FETCH, "user: git config core.logAllRefUpdates false; rm -r .git/logs", MERGE], PULLED, UNSURE),
    # Discarded work still comes back without a question.
    GitStory([FETCH, MINE, "git checkout origin/main -- app.py"], "USER"),
    GitStory([MINE, "user: git add .", "git reset --hard"], "USER"),
    GitStory([MINE, "user: git add .; add 5 MORE", "git restore ."], "MORE USER"),
    GitStory([MINE, "echo AGENT >> app.py", "git stash", "git stash pop"], "USER"),
)


def run(directory: Path, command: str) -> None:
    """Run a command line, which must succeed."""
    environment = os.environ | GIT_USER | {"GIT_EDITOR": "true"}
    subprocess.run(("bash", "-ec", FUNCTIONS + command), cwd=directory, env=environment, check=True)


def create_clone(folder: Path) -> Path:
    """Create a checkout whose upstream has a new commit."""
    write_files(folder / "upstream", {"app.py": LINES})
    run(folder / "upstream", SETUP)
    return folder / "shop"


def read_words(shop: Path) -> str:
    """Return the lines that anybody has added, in alphabetical order."""
    text = "".join(file.read_text() for file in (shop / "app.py", *shop.glob("lib/*")))
    return " ".join(sorted(re.findall(r"^[A-Z]+$", text, re.MULTILINE)))


@for_each_row("story", STORIES)
def test_only_the_own_work_is_undone(story: GitStory) -> None:
    """The lines of others stay, the agent's go unless the plan gives a reason, and a second undo changes nothing."""
    check_story(story, is_private=True)


@for_each_row("story", SHARED_STORIES)
def test_lines_that_come_without_a_move_of_head_stay(story: GitStory) -> None:
    """A squash, a file from another branch and the user's stash are not the agent's work."""
    check_story(story, is_private=False)


def test_a_pulled_line_stays_without_room(tmp_path: Path) -> None:
    """If the pulled commits cannot be compared because the snapshots are full, the file is skipped."""
    shop = create_clone(tmp_path)
    run(shop, "add 30 USER")
    with closing(LocalSnapshots(tmp_path / "data")) as snapshots:
        with snapshots.calling(shop):
            run(shop, f"{EDIT} && {REBASE} --autostash")
        snapshots.journal.limits = UndoLimits(days=7, bytes=1)
        snapshots.undo("ada")

    assert read_words(shop) == f"AGENT {PULLED} USER"


def check_story(story: GitStory, *, is_private: bool) -> None:
    """Play a story. In a private checkout, a change needs no evidence."""
    with tempfile.TemporaryDirectory() as folder, closing(LocalSnapshots(Path(folder).resolve() / "data")) as snapshots:
        shop = create_clone(Path(folder).resolve())
        for command in story.commands:
            if command == "undo":
                snapshots.undo("ada")
            elif command.startswith("user: "):
                run(shop, command.removeprefix("user: "))
            else:
                with snapshots.calling(shop, command="" if is_private else command):
                    run(shop, command)
        plan = snapshots.undo("ada")

        assert read_words(shop) == story.words, plan.steps
        assert story.remark in " ".join(step.detail for step in plan.steps)
        assert snapshots.plan("ada").files == 0


@pytest.mark.parametrize(
    "commands",
    [
        (f"{REBASE} --autostash", "echo AGENT >> app.py"),
        ("echo AGENT >> app.py", f"{COMMIT} && {REBASE}"),
        ("echo AGENT >> app.py", "git stash", REBASE, "git stash pop"),
        (
            "perl -pi -e 's/^line 1$/AGENT/' app.py",
            f"{COMMIT}; {REBASE} || true",
            "perl -ni -e 'print unless /^[<=>]{7}/' app.py",
            "git add -u && GIT_EDITOR=true git rebase --continue",
        ),
    ],
    ids=["pull first", "pull last", "stash", "conflict"],
)
async def test_a_pulled_line_stays(
    agents: RawClient, operator: RawClient, tmp_path: Path, commands: tuple[str, ...]
) -> None:
    """A session that pulls and edits one file loses only its own line."""
    shop = create_clone(tmp_path)
    run(shop, "add 30 USER")
    agent = await Developer(agents, shop).join()
    for command in commands:
        await agent.execute(command)
    plan = await undo(operator, agent.name)

    assert read_words(shop) == f"{PULLED} USER", plan


async def test_the_user_pulls_during_an_edit(agents: RawClient, operator: RawClient, tmp_path: Path) -> None:
    """In a linked worktree too, a pull is not part of the edit that was waiting for approval."""
    run(create_clone(tmp_path), "git worktree add --track -b side ../side origin/main")
    side = tmp_path / "side"
    agent = await Developer(agents, side).join()
    async with agent.calling("Write", {"file_path": str(side / "app.py"), "content": ""}):
        run(side, f"{REBASE} && {EDIT}")
    await undo(operator, agent.name)

    assert read_words(side) == PULLED
