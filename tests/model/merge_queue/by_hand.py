"""What people and the Git host do to the branches without ClaudeBench. They never break the target."""

from __future__ import annotations

import shutil
from itertools import count
from subprocess import CalledProcessError
from typing import TYPE_CHECKING

from tests.integration.repositories import commit_files, git, write_files
from tests.model.merge_queue.toy_project import (
    TYPO,
    describe_work,
    find_damage,
    next_migration,
    passes_check,
    read_folder,
    unique_line,
)

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

    from tests.model.merge_queue.toy_project import ToyWork


class HandEdits:
    """Edits the branches of `hub` in a worktree of its own. A method that meets a conflict changes nothing."""

    def __init__(self, hub: Path) -> None:
        self._hub = hub
        self._desk = hub.with_name("desk")
        self._numbers = count(1)
        self._create_desk()

    def _create_desk(self) -> None:
        git(self._hub, "worktree", "add", "--detach", str(self._desk), "main")
        git(self._hub, "config", "receive.denyCurrentBranch", "updateInstead")

    def amend(self, clone: Path, name: str) -> None:
        """Rewrite a clone's last commit, which is the work `name`, beyond recognition."""
        files = read_folder(clone / "work")
        own_lines = files[name].partition("\n")[2]
        write_files(clone, {f"work/{name}": unique_line(f"amend {next(self._numbers)}") + own_lines})
        git(clone, "commit", "--all", "--amend", "--message=By hand: amended")

    def rebase(self, clone: Path) -> None:
        """Put a commit of the user below a clone's last commit, and remove that one's trailer."""
        merged = git(clone, "rev-parse", "HEAD")
        git(clone, "reset", "--hard", "HEAD^")
        name = f"below-{next(self._numbers)}"
        commit_files(clone, {f"notes/{name}": unique_line(name)}, f"By hand: {name}")
        git(clone, "cherry-pick", merged)
        git(clone, "commit", "--amend", "--message=By hand: rebased")

    def clone_again(self, clone: Path) -> None:
        """Replace a clone and its worktrees. Without a remote, only its target survives."""
        fresh = clone.with_name("fresh")
        options = ("--template=", "--no-local", "--single-branch", "--branch=main")
        git(
            clone.parent,
            "clone",
            *options,
            "-c",
            "user.name=dev",
            "-c",
            "user.email=dev@example.com",
            str(self._hub),
            fresh.name,
        )
        shutil.rmtree(clone)
        shutil.rmtree(clone.with_name(f"{clone.name}.worktrees"), ignore_errors=True)
        fresh.rename(clone)
        if clone == self._hub:
            git(clone, "remote", "remove", "origin")
            shutil.rmtree(self._desk)
            self._create_desk()

    def commit_on_target(self, trait: str) -> None:
        """Add a commit with a `conflict`, a `migration` or a harmless `note`."""
        name = f"user-{next(self._numbers)}"
        self._git("reset", "--hard", "main")
        files = {
            "conflict": {"setting": unique_line(name)},
            "migration": next_migration(read_folder(self._desk), name),
            "note": {f"notes/{name}": unique_line(name)},
        }
        commit_files(self._desk, files[trait], f"By hand: {name}")
        self._publish()

    def rewrite_target(self) -> None:
        """Remove the target's last commit if it is the user's own. Otherwise replace its message."""
        self._git("reset", "--hard", "main")
        if self._git("log", "-1", "--format=%s").startswith("By hand: user-"):
            self._git("reset", "--hard", "HEAD^")
        else:
            self._git("commit", "--amend", f"--message=By hand: reworded {next(self._numbers)}")
        self._publish()

    def squash(self, *, left_out: int = 0, edited: str = "", keeps_messages: bool = False) -> bool:
        """Squash the landing branch without its last commits, and fix a typo in the work `edited`. Return success."""
        self._git("reset", "--hard", "main")
        tip = f"{LANDED}~{left_out}"
        try:
            self._git("merge", "--squash", tip)
            path = f"work/{edited}"
            if path in self._git("diff", "--cached", "--name-only").split():
                write_files(self._desk, {path: (self._desk / path).read_text().replace(*TYPO)})
            messages = self._git("log", "--format=* %B", f"main..{tip}") if keeps_messages else ""
            self._git("commit", "--all", f"--message=By hand: squash\n\n{messages}")
        except CalledProcessError:
            return False
        return self._publish()

    def delete_landing_branch(self) -> None:
        """Delete the branch, as a host does when its pull request is merged."""
        self._git("branch", "-D", LANDED)

    def commit_on_landing_branch(self, work: ToyWork) -> None:
        """Add a commit that belongs to no task."""
        self._git("reset", "--hard", LANDED)
        files = {f"work/{work.name}": describe_work(work, version=0)}
        if "conflict" in work.traits:
            files["setting"] = unique_line(work.name)
        if "broken" in work.traits:
            files[f"broken/{work.name}"] = unique_line(work.name)
        commit_files(self._desk, files, f"Do {work.name}")
        self._git("branch", "--force", LANDED)

    def push_merges(self, clone: Path) -> None:
        """Rebase a clone's merges on the remote's target, and push them. If that fails, give them up."""
        try:
            git(clone, "pull", "--rebase")
        except CalledProcessError:
            git(clone, "rebase", "--abort")
        else:
            self._git("fetch", str(clone), "main")
            self._git("reset", "--hard", "FETCH_HEAD")
            self._publish()
            git(clone, "fetch", "origin", "main")
        git(clone, "reset", "--hard", "origin/main")

    def _publish(self) -> bool:
        files = read_folder(self._desk)
        if find_damage(files) or not passes_check(files):
            return False
        self._git("push", "--force", ".", "HEAD:main")
        return True

    def _git(self, *arguments: str) -> str:
        return git(self._desk, *arguments)
