"""A repository with a landing branch, in which the test plays the agents and the user."""
# ruff: noqa: D102

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from claudebench.work.merge_queue.branch import Landing, MergeQueue
from dulwich.object_store import commit_tree_changes
from dulwich.objects import Blob, Commit
from dulwich.repo import Repo
from tests.integration.repositories import git

from claudebench.machine.project import Project
from claudebench.work.model import LANDED, CheckResult, Snapshot
from claudebench.work.worktrees.checkout import Checkout, open_checkout

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

LINES = "".join(f"line {number}\n" for number in range(1, 21))
FILES = {"a.txt": LINES, "b.txt": "b\n"}


def task(number: int, text: str = "") -> dict[str, str]:
    return {"id": f"t-{number}", "createdAt": "2026-12-26T02:00:00.000Z", "text": text or f"Task number {number}"}


def edited(**lines: str) -> dict[str, str]:
    """Return a.txt with other lines: `edited(l3="x")`."""
    return {"a.txt": "".join(f"{lines.get(f'l{number}', f'line {number}')}\n" for number in range(1, 21))}


@dataclass
class Shop:
    """It stands in for `Worktrees`, with a check that fails on a file named `red`, or while `is_broken`."""

    checkout: Checkout
    project: Project
    checked: list[str] = field(default_factory=list)
    during_check: list[Callable[[], object]] = field(default_factory=list)
    is_broken: bool = False

    def __post_init__(self) -> None:
        self.path = self.checkout.top
        self.restart()

    def restart(self) -> None:
        self.branch = MergeQueue(self)  # type: ignore[arg-type]

    async def run_check(self, commit: str) -> CheckResult:
        self.checked.append(commit)
        if self.during_check:
            self.during_check.pop(0)()
        is_red = self.is_broken or await self.checkout.git.resolve(f"{commit}:red")
        return CheckResult("failed" if is_red else "passed", self.project.check, 0, "output")

    def git(self, *arguments: str) -> str:
        return git(self.path, *arguments)

    def subjects(self, name: str = LANDED) -> list[str]:
        """Return the subjects after those of the scratch repository, oldest first."""
        return self.git("log", "--reverse", "--topo-order", "--format=%s", name).split("\n")[2:]

    def read(self, path: str, name: str = LANDED) -> str:
        return self.git("show", f"{name}:{path}") + "\n"

    async def snapshot(self, files: Mapping[str, str], base: str = "") -> Snapshot:
        """Return the work of an agent that began at `base`, or at the tip."""
        base = base or await self.branch.tip()
        work = Commit()
        with Repo(self.path) as repository:  # without processes, which would be a third of all
            store = repository.object_store
            changes = []
            for name, text in files.items():
                store.add_object(blob := Blob.from_string(text.encode()))
                changes.append((name.encode(), 0o100644, blob.id))
            parent = repository[base.encode()]
            assert isinstance(parent, Commit)
            work.tree = commit_tree_changes(store, parent.tree, changes)
            work.parents = [parent.id]
            work.message = b"work"
            work.author = work.committer = b"agent <agent@example.com>"
            work.author_time = work.commit_time = int(time.time())
            work.author_timezone = work.commit_timezone = 0
            store.add_object(work)
        return Snapshot(base, work.id.decode())

    async def land(self, number: int, files: Mapping[str, str], base: str = "", **options: Any) -> Landing:
        return await self.branch.land(task(number), await self.snapshot(files, base), "Summary.", **options)

    async def pending(self) -> list[str]:
        return [each.id for each in await self.branch.pending()]


async def open_shop(path: Path, remote: str = "") -> Shop:
    return Shop(await open_checkout(path), Project(target="main", check="make test", remote=remote))


async def open_clones(origin: Path) -> tuple[Path, Shop, Shop]:
    """Return a bare copy of a repository, and two clones of it."""
    folder = origin.parent
    git(folder, "clone", "--quiet", "--bare", str(origin), "remote.git")
    for name in ("one", "two"):
        git(folder, "clone", "--quiet", "-cuser.name=dev", "-cuser.email=dev@example.com", "remote.git", name)
    return folder / "remote.git", await open_shop(folder / "one", "origin"), await open_shop(folder / "two", "origin")
